// Names and states of proposed changes.

import type { Proposal, ProposalState } from "../../lib/api";
import type { Tone } from "../../ui";
import type { ItemKey } from "./item";

export const PROPOSALS_PATH = "/config/v1/proposals";
export const STATE_TONES: Record<ProposalState, Tone> = { pending: "info", approved: "good", rejected: "neutral", outdated: "warn" };

export function keyOf({ name }: Pick<Proposal, "name">): ItemKey {
  const [namespace = "", group = "", data_id = ""] = name.split("/");
  return { namespace, group, data_id };
}

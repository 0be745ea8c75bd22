// The preview of a clone or an import, and the check that it still applies when the user confirms it.

import { get, post, url } from "../../lib";
import type { ConfigItemList, TransferReport } from "../../lib/api";
import { versionOf } from "./item";

const PAGE_SIZE = 1000;

export interface Transfer {
  /** The route of the clone or the import. */
  base: string;
  body: string | Blob | undefined;
  target: string;
  policy: string;
}

export interface Preview {
  report: TransferReport;
  /** The versions of the configurations that the transfer overwrites, by `GROUP/DATA-ID`. A dry run does not report them. */
  versions: Map<string, number>;
}

const nameOf = ({ group, data_id }: { group: string; data_id: string }) => `${group}/${data_id}`;

async function readVersions(namespace: string, names: Set<string>): Promise<Map<string, number>> {
  const versions = new Map<string, number>();
  for (let offset = 0; versions.size < names.size; offset += PAGE_SIZE) {
    const { items, more } = await get<ConfigItemList>(url("/config/v1/items", { namespace, offset, limit: PAGE_SIZE }));
    for (const item of items) if (names.has(nameOf(item))) versions.set(nameOf(item), versionOf(item));
    if (!more) break;
  }
  return versions;
}

export async function loadPreview({ base, body, target, policy }: Transfer): Promise<Preview> {
  const report = await post<TransferReport>(url(base, { policy, dry_run: true }), body);
  const overwritten = policy === "overwrite" ? report.entries.filter(({ status }) => status === "conflict" || status === "same") : [];
  return { report, versions: await readVersions(target, new Set(overwritten.map(nameOf))) };
}

/** Returns the names of the entries whose status or target differs between two previews. */
export function changedEntries(seen: Preview, current: Preview): string[] {
  const statesOf = ({ report, versions }: Preview) =>
    new Map(report.entries.map((entry) => [nameOf(entry), `${entry.status} ${versions.get(nameOf(entry))}`]));
  const before = statesOf(seen);
  const after = statesOf(current);
  return [...new Set([...before.keys(), ...after.keys()])].filter((name) => before.get(name) !== after.get(name));
}

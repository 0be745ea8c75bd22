// The form of a grant, and the stored grants and the command that correspond to it.

import { cli, namespaceLabel, path } from "../../lib";
import type { UserGrant } from "../../lib/api";
import { grantKinds } from "./messages";

export type GrantKind = keyof typeof grantKinds;

export interface GrantForm {
  user: string;
  sso_group: boolean;
  kind: GrantKind;
  /** Used only by the kind `namespace`. */
  namespace: string;
  /** The group in a namespace, or the name of the application, topic or consumer group. */
  name: string;
  writes: boolean;
}

/** The parts of a stored grant that a form sets. */
type GrantValue = Omit<UserGrant, "version">;

/** The namespaces under which the node stores the grants on other objects than configurations and services. */
const STORED_NAMESPACES = { jobs: "@jobs", rules: "@rules", topic: "@topics", "consumer-group": "@groups" } as const;

export function toForm({ user, sso_group, namespace, group, writes }: UserGrant): GrantForm {
  const kind = Object.entries(STORED_NAMESPACES).find(([, stored]) => stored === namespace)?.[0] as GrantKind | undefined;
  return { user, sso_group, kind: kind ?? "namespace", namespace: kind ? "" : namespace, name: group, writes };
}

export function toGrants({ user, sso_group, kind, namespace, name, writes }: GrantForm): GrantValue[] {
  const grantIn = (stored: string) => ({ user, sso_group, namespace: stored, group: name, writes });

  if (kind === "namespace") return [grantIn(namespace)];
  if (kind === "application") return [grantIn(STORED_NAMESPACES.jobs), grantIn(STORED_NAMESPACES.rules)];
  return [grantIn(STORED_NAMESPACES[kind])];
}

export function grantPath({ user, sso_group, namespace, group }: GrantValue): string {
  return path`/config/v1/${sso_group ? "sso-groups" : "users"}/${user}/grants/${namespace}/${group}`;
}

export function describeObjects({ kind, namespace, name }: GrantForm): string {
  return `${grantKinds[kind]} (${kind === "namespace" ? `${namespaceLabel(namespace)}/${name}` : name})`;
}

export function grantCommand(verb: "grant" | "revoke", form: GrantForm): string {
  const { user, kind, namespace, name } = form;
  const flags = { "sso-group": form.sso_group, write: verb === "grant" && form.writes };

  // `--application` selects both the jobs and the rules, so one of them alone is given by its stored name.
  if (kind === "jobs" || kind === "rules") return cli("user", verb, user, { namespace: `${STORED_NAMESPACES[kind]}/${name}` }, flags);
  if (kind === "namespace") return cli("user", verb, user, { namespace: name === "*" ? namespace : `${namespace}/${name}` }, flags);
  return cli("user", verb, user, { [kind]: name }, flags);
}

/** Returns true if the node would compare a `*` in the name literally, so that the grant matches nothing. */
export function hasMisplacedWildcard({ kind, name }: GrantForm): boolean {
  const allowsPrefix = kind === "topic" || kind === "consumer-group";
  return allowsPrefix ? name.slice(0, -1).includes("*") : name !== "*" && name.includes("*");
}

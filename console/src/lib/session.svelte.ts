// The logged-in user, and the roles that the node runs.

import type { Identity, NodeStatus, UserRole } from "./api";
import { get, openLogin } from "./request";

const ROLES: string[] = ["viewer", "operator", "admin"] satisfies UserRole[];

export type NodeRole = "config" | "registry" | "job" | "mq" | "quota" | "tx" | "saga" | "observe" | "metrics" | "db";

class Session {
  /** Only the console's HTTPS port has a login. The loopback port allows every operation. */
  readonly hasLogin = location.protocol === "https:";
  user: Identity | undefined = $state.raw();
  disabledRoles: string[] = $state.raw([]);

  can(role: UserRole): boolean {
    return !this.hasLogin || ROLES.indexOf(this.user?.role ?? "viewer") >= ROLES.indexOf(role);
  }

  /** True for a viewer who may read only the configurations and services of some namespaces. */
  get isRestricted(): boolean {
    return !!this.user?.namespaces?.length;
  }

  /** Returns true if the node runs this role and the user may read its data. */
  shows(role: NodeRole): boolean {
    return !this.disabledRoles.includes(role) && (!this.isRestricted || role === "config" || role === "registry");
  }
}

export const session = new Session();

export async function loadSession(): Promise<void> {
  // The status can take seconds if other nodes are down, so the first page does not wait for it.
  get<NodeStatus>("/status").then(
    ({ roles }) => (session.disabledRoles = roles.filter(({ state }) => state === "off").map(({ name }) => name)),
    () => {},
  );
  if (session.hasLogin) session.user = await get<Identity>("/whoami").catch(() => undefined);
}

export async function logOut(): Promise<void> {
  await fetch("/logout", { method: "POST" });
  openLogin();
}

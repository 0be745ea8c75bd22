// Changes of configurations in protected namespaces, which are proposed instead of made.

import { RequestError } from "./errors";
import { isProtected, markProtected, namespaceId } from "./namespaces.svelte";
import type { Scope } from "./rights";
import { session } from "./session.svelte";

/** Returns the protected namespaces in which these changes write configurations. */
export function protectedNamespacesOf(changes: Scope[]): string[] {
  const namespaces = changes.flatMap((scope) => (scope.kind === "config" && scope.namespace ? [scope.namespace] : []));
  return [...new Set(namespaces)].filter(isProtected);
}

/** Returns the flags with which a `diwan config` command proposes its change, if the namespace is protected. */
export function approvalFlags(namespace: string): { propose: boolean; admin: string | false } {
  const propose = session.hasLogin && isProtected(namespace);
  return { propose, admin: propose && location.origin };
}

/** Records a protection that the console first learns of from a rejected change. The open form then offers a proposal. */
export function learnProtection(error: unknown): void {
  if (error instanceof RequestError && error.reason === "approval_required") markProtected(error.args.namespace ?? "");
}

/** One submission of a form. It proposes the changes in those namespaces for which the user has requested an approval. */
export class Approval {
  hasProposed = false;
  readonly #namespaces: string[];
  readonly reason: string;

  constructor(namespaces: string[], reason = "") {
    this.#namespaces = namespaces;
    this.reason = reason;
  }

  /** Returns the query of a request that changes a configuration in this namespace. */
  queryFor(namespace: string): { propose: boolean; reason: string } {
    const propose = this.#namespaces.includes(namespaceId(namespace));
    this.hasProposed ||= propose;
    return { propose, reason: propose ? this.reason : "" };
  }
}

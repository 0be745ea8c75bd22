// The three kinds of access keys. A kind is named after its CLI command.

import { del, path, post, put, url } from "../../lib";
import type { AccessKey, NewSecret } from "../../lib/api";

export const KINDS = ["mq", "registry", "config"] as const;

function target({ kind, name }: AccessKey): string {
  if (kind === "registry") return url("/registry/v1/keys", { key: name });
  return kind === "mq" ? path`/config/v1/message-keys/${name}` : path`/config/v1/access-keys/${name}`;
}

/** Creates or replaces a key, and returns its secret. The version 0 requires that the key is new. */
export async function createKey(key: AccessKey, expected_version: number | undefined): Promise<string> {
  const body = key.kind === "mq" ? { may: key.permissions } : {};
  if (key.kind !== "registry") return (await put<NewSecret>(url(target(key), { expected_version }), body)).secret;
  // The registry stores a secret that its caller has chosen.
  const secret = Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, "0")).join("");
  await post(url("/registry/v1/keys", { expected_version }), { key: key.name, secret });
  return secret;
}

export const deleteKey = (key: AccessKey) => del(target(key));

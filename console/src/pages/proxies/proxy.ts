import { get, links, path, scopes, session } from "../../lib";
import type { ProxyStatus, ReleaseList } from "../../lib/api";
import type { Tone } from "../../ui";
import { m } from "./messages";

const CONFIG_GROUP = "DIWAN_MESH";
/** A rollback gives the same content a new release number, so the numbers expire. */
const VERSION_CACHE_MS = 10_000;

export const configLink = (namespace: string, group: string): string => links.config(namespace, CONFIG_GROUP, `${group}.yaml`);

export function proxyState(proxy: ProxyStatus): [Tone, string] {
  if (proxy.rejected) return ["bad", m.hasRejected];
  if (!proxy.accepted) return ["bad", m.waiting];
  return proxy.problems.length || proxy.healthy_host_count < proxy.host_count ? ["warn", m.hasWarnings] : ["good", m.running];
}

const versions = new Map<string, Promise<string>>();

/** Returns the number of the release with this MD5, or the start of the MD5 if the history lacks it. */
export function versionName(namespace: string, group: string, md5: string): Promise<string> {
  if (!session.mayRead(scopes.config({ namespace, group: CONFIG_GROUP, data_id: `${group}.yaml` }))) return Promise.resolve(md5.slice(0, 8));

  const history = path`/config/v1/items/${namespace}/${CONFIG_GROUP}/${`${group}.yaml`}/releases`;
  const cached = versions.get(history + md5);
  if (cached) return cached;

  const name = get<ReleaseList>(history)
    .then(({ releases }) => releases.filter((release) => release.md5 === md5).map((release) => release.number), () => [])
    .then((numbers) => (numbers.length ? `#${Math.max(...numbers)}` : md5.slice(0, 8)));
  versions.set(history + md5, name);
  setTimeout(() => versions.delete(history + md5), VERSION_CACHE_MS);
  return name;
}

<!-- @component The audit entries of one configuration: its own changes, the decisions on its proposals, and the clones and imports that have written it. -->
<script lang="ts">
  import { fetched, namespaceId, path, url, type Rows } from "../../lib";
  import type { AuditEntry, Proposal, ReleaseList } from "../../lib/api";
  import { History } from "../../ui";
  import { itemName, itemPath, type ItemKey } from "./item";
  import { PROPOSALS_PATH } from "./proposal";

  /** An entry is dated when its request ends, and a large import publishes for a while before that. */
  const TRANSFER_MS_MAX = 60_000;
  const CLOCK_TOLERANCE_MS = 1000;

  const { key }: { key: ItemKey } = $props();

  const namespace = $derived(namespaceId(key.namespace));
  const namespacePath = $derived(path`/config/v1/namespaces/${namespace}`);
  const releases = fetched<ReleaseList>(() => `${itemPath(key)}/releases?limit=1000`);
  const proposals = fetched<Rows<Proposal>>(() => url(PROPOSALS_PATH, { contains: itemName(key), limit: 1000 }));
  const proposalPaths = $derived(proposals.data?.rows.filter(({ names }) => names.includes(itemName(key))).map(({ id }) => `${PROPOSALS_PATH}/${id}`) ?? []);

  function parse({ what }: AuditEntry) {
    const [route = "", query] = what.split("?");
    const parameters = new URLSearchParams(query);
    const parameter = (...names: string[]) => names.map((name) => parameters.get(name)).find(Boolean) ?? "";
    return { route, parameter, isInNamespace: namespaceId(parameter("tenant", "namespaceId", "namespace")) === namespace };
  }

  function isDirect(entry: AuditEntry): boolean {
    const { route, parameter, isInNamespace } = parse(entry);
    // A data ID has no character that needs escaping, but clients escape different ones.
    const paths = [itemPath(key), decodeURIComponent(itemPath(key)), ...proposalPaths];
    if (paths.some((own) => route === own || route.startsWith(`${own}/`))) return true;
    return isInNamespace && parameter("dataId") === key.data_id && (parameter("group", "groupName") || "DEFAULT_GROUP") === key.group;
  }

  const isTransfer = (entry: AuditEntry) => [`${namespacePath}/clone`, `${namespacePath}/import`].includes(parse(entry).route);

  /** The entry of a transfer does not name its items. It has written a release if it is the first change that ends after it. */
  function select(entries: AuditEntry[]): AuditEntry[] {
    const isApplied = (entry: AuditEntry) => entry.outcome < 400 && parse(entry).parameter("propose") !== "true";
    const writes = entries.filter((entry) => isApplied(entry) && (isDirect(entry) || isTransfer(entry)));
    const writers = (releases.data?.releases ?? []).map(({ at_ms }) => {
      const delayMs = (entry: AuditEntry) => Date.parse(entry.time) - at_ms;
      const candidates = writes.filter((entry) => delayMs(entry) > -CLOCK_TOLERANCE_MS && delayMs(entry) < TRANSFER_MS_MAX);
      return candidates.toSorted((left, right) => Math.abs(delayMs(left)) - Math.abs(delayMs(right)))[0];
    });
    return entries.filter((entry) => isDirect(entry) || writers.includes(entry));
  }
</script>

<History combined={{ objects: [key.data_id, namespacePath, PROPOSALS_PATH], select }} />

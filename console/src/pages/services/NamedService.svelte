<!-- @component Opens the timeline of the registered service that an alert names. Without one, it shows the application's timeline. -->
<script lang="ts">
  import { fetched, href, links, namespaceLabel, navigate, PUBLIC_NAMESPACE, route, selector, session, url } from "../../lib";
  import type { Catalog, QueryResult } from "../../lib/api";
  import { ErrorNotice, NamespaceBadge, Notice, Page } from "../../ui";
  import Skeleton from "../../ui/Skeleton.svelte";
  import { m } from "./messages";
  import Timeline from "./Timeline.svelte";

  const METRICS = ["diwan_registry_service_instances", "diwan_registry_service_waiting_subscribers"];

  interface Match {
    name: string;
    namespace: string;
    group: string;
    /** The registry's full name. It is absent if only the metrics have the service. */
    service?: string;
  }

  const { name }: { name: string } = $props();

  // A job has the form "namespace/name" if its service is not in the public namespace.
  const lastPart = $derived(name.slice(name.lastIndexOf("/") + 1) || name);
  const catalog = fetched<Catalog>(() => url("/registry/v1/catalog", { contains: lastPart }));
  // The catalog of this node lacks a service that has no instances and whose subscribers use other nodes.
  const monitored = fetched<QueryResult>(() => {
    const series = METRICS.flatMap((metric) => [name, lastPart].map((service) => selector(metric, { service })));
    return session.shows("metrics") && url("/metrics/v1/query", { query: `group by (namespace, group, service) (${series.join(" or ")})` });
  });
  const isLoading = $derived(catalog.loading || monitored.loading);

  const matches = $derived.by(() => {
    const fromMetrics = (monitored.data?.series ?? []).map(({ labels: { service = "", namespace = "", group = "" } }) => ({ name: service, namespace, group }));
    const all: Match[] = [...fromMetrics, ...(catalog.data?.services ?? [])];
    const distinct = new Map(all.map((match) => [JSON.stringify([match.namespace, match.group, match.name]), match]));
    const named = [...distinct.values()].filter((match) => [match.name, `${match.namespace}/${match.name}`].includes(name));
    return narrow(narrow(named, "namespace"), "group");
  });
  const only = $derived(!isLoading && matches.length === 1 ? matches[0] : undefined);

  /** Ignores a label that matches no service, because it can also mean something else, such as a namespace of Kubernetes. */
  function narrow(services: Match[], label: "namespace" | "group"): Match[] {
    const matching = services.filter((service) => service[label] === route.query.get(label));
    return matching.length ? matching : services;
  }

  $effect(() => {
    if (only?.service) navigate(href(["services", only.service], { tab: "timeline" }), { replace: true });
  });
</script>

<Page title={name} crumbs={[{ label: m.title, href: href("services") }]}>
  {#snippet badges()}{#if only}<NamespaceBadge namespace={only.namespace} />{/if}{/snippet}
  <ErrorNotice error={catalog.error ?? monitored.error} />
  {#if isLoading || only?.service}
    <Skeleton />
  {:else if only}
    <Timeline subject={{ application: only.name, namespace: only.namespace, registered: { name: only.name, group: only.group, ips: [] } }} />
  {:else}
    <Notice>
      {matches.length ? m.severalServices : m.notRegistered}
      {#each matches as { namespace, group }, index (index)}
        <div><a href={links.timeline(name, { namespace, group })}>{namespaceLabel(namespace)} / {group}</a></div>
      {/each}
    </Notice>
    <Timeline subject={{ application: name, namespace: route.namespace || PUBLIC_NAMESPACE }} />
  {/if}
</Page>

<script lang="ts">
  import { route } from "../../lib";
  import AiServiceList from "./AiServiceList.svelte";
  import AiServicePage from "./AiServicePage.svelte";
  import ConfigEditor from "./ConfigEditor.svelte";
  import ConfigList from "./ConfigList.svelte";
  import ConfigPage from "./ConfigPage.svelte";
  import Namespaces from "./Namespaces.svelte";
  import ProposalList from "./ProposalList.svelte";
  import ProposalPage from "./ProposalPage.svelte";

  const [area, namespace, group, data_id, action] = route.segments;
  const proposalId = route.segments[1];
  const key = namespace && group && data_id ? { namespace, group, data_id } : undefined;
</script>

{#if area === "namespaces"}<Namespaces />
{:else if area === "ai" && key}<AiServicePage namespace={key.namespace} kind={key.group} name={key.data_id} />
{:else if area === "ai"}<AiServiceList />
{:else if area === "proposals" && proposalId}<ProposalPage id={proposalId} />
{:else if area === "proposals"}<ProposalList />
{:else if key && action === "edit"}<ConfigEditor {key} />
{:else if key}<ConfigPage {key} />
{:else if namespace === "new"}<ConfigEditor />
{:else}<ConfigList />{/if}

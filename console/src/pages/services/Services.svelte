<script lang="ts">
  import { route } from "../../lib";
  import NamedService from "./NamedService.svelte";
  import ServiceList from "./ServiceList.svelte";
  import ServicePage from "./ServicePage.svelte";

  const service = route.segments[1];
  const name = service === "named" && route.segments[2];
</script>

{#if name}<NamedService {name} />{:else if service}<ServicePage {service} />{:else}<ServiceList />{/if}

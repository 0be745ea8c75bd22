<!-- @component Brings an instance online that Nacos' API or the command line has disabled. -->
<script lang="ts">
  import { scopes } from "../../lib";
  import type { Endpoint, EndpointList } from "../../lib/api";
  import { Action } from "../../ui";
  import { addressOf, editCommand, editInstance } from "./instance";
  import { m } from "./messages";

  const { list, instance }: { list: EndpointList; instance: Endpoint } = $props();
</script>

<Action
  small
  label={m.bringOnline}
  effect={m.onlineEffect(addressOf(instance), list.name)}
  command={editCommand(list.service, instance, { enabled: true })}
  changes={scopes.service(list)}
  run={() => editInstance(list.service, instance, { enabled: true })}
  done={m.hostIsOnline(addressOf(instance))}
/>

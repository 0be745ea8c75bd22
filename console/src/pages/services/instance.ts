// Addresses and edits of instances.

import { cli, put, url } from "../../lib";
import type { Endpoint } from "../../lib/api";

export interface InstanceChange {
  enabled?: boolean;
  weight?: number;
  metadata?: Record<string, string>;
  reset?: boolean;
}

export const addressOf = ({ ip, port }: Pick<Endpoint, "ip" | "port">) => (ip.includes(":") && !ip.startsWith("[") ? `[${ip}]:${port}` : `${ip}:${port}`);

export const isServing = (instance: Endpoint) => instance.enabled && instance.healthy;

export function editInstance(service: string, { ip, port, cluster }: Endpoint, change: InstanceChange, version?: number): Promise<unknown> {
  return put(url("/registry/v1/endpoints", { service, ip, port, cluster, expected_version: version }), change);
}

export function editCommand(service: string, instance: Endpoint, { enabled, weight, metadata = {}, reset }: InstanceChange): string {
  const pairs = Object.entries(metadata).map(([key, value]) => `${key}=${value}`);
  const flags = { cluster: instance.cluster, enabled: enabled?.toString(), weight, metadata: pairs, reset };
  return cli("registry", "edit", service, addressOf(instance), flags);
}

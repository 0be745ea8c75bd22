// Construction of PromQL expressions from user-supplied names.

/** Returns a series selector such as `up{job="node"}`. Empty labels are omitted. */
export function selector(metric: string, labels: Record<string, string | undefined> = {}): string {
  // JSON's escape sequences are also valid in PromQL strings.
  const quoted = (name: string) => (/^[a-z_]\w*$/i.test(name) ? name : JSON.stringify(name));
  const matchers = Object.entries(labels).flatMap(([name, value]) => (value ? [`${quoted(name)}=${JSON.stringify(value)}`] : []));
  return `${metric}{${matchers.join(",")}}`;
}

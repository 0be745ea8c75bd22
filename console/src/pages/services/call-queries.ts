// The PromQL expressions for a service's calls, errors and latency.

import { selector } from "../../lib";
import { jobOf, type Subject } from "./timeline";

/** Number of steps of a chart. A shorter window of `rate` would skip the samples between two steps. */
const STEPS = 120;
const WINDOW_SECONDS_MIN = 60;

/** Returns expressions that use the first source with data: the service's spans, or the HTTP metrics of OpenTelemetry or Micrometer. */
export function callQueries(subject: Subject, sinceMs: number) {
  const window = `[${Math.max(WINDOW_SECONDS_MIN, Math.ceil(sinceMs / 1000 / STEPS))}s]`;
  const service = selector("", { service: subject.application });
  const job = selector("", { job: jobOf(subject) });
  const withServerError = (label: string) => `${job.slice(0, -1)},${label}=~"5.."}`;

  const sources = [
    { histogram: "diwan_service_calls_seconds", labels: service, errors: `diwan_service_errors_total${service}` },
    {
      histogram: "http_server_request_duration_seconds",
      labels: job,
      errors: `http_server_request_duration_seconds_count${withServerError("http_response_status_code")}`,
    },
    { histogram: "http_server_requests_seconds", labels: job, errors: `http_server_requests_seconds_count${withServerError("status")}` },
  ];
  const firstOf = (expression: (source: (typeof sources)[number]) => string) => sources.map(expression).join(" or ");
  const rate = (series: string) => `sum(rate(${series}${window}))`;

  return {
    calls: firstOf(({ histogram, labels }) => rate(`${histogram}_count${labels}`)),
    errors: firstOf(({ errors }) => rate(errors)),
    p99: firstOf(({ histogram, labels }) => `histogram_quantile(0.99, sum by (le) (rate(${histogram}_bucket${labels}${window})))`),
    mean: firstOf(({ histogram, labels }) => `${rate(`${histogram}_sum${labels}`)} / ${rate(`${histogram}_count${labels}`)}`),
  };
}

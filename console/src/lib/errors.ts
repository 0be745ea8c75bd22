// Errors of the admin API, and their translation.

import type { ErrorCode } from "./api";
import { defineMessages } from "./i18n.svelte";
import { reasons } from "./reasons";

const codes = defineMessages({
  invalid_request: ["The input is invalid.", "输入无效。"],
  unauthenticated: ["Your session has expired. Log in again.", "会话已过期，请重新登录。"],
  forbidden: ["You do not have permission for this operation.", "没有执行此操作的权限。"],
  not_found: ["The object does not exist.", "对象不存在。"],
  conflict: ["The current state does not allow this operation.", "当前状态不允许此操作。"],
  ambiguous_name: ["The name matches several services.", "该名称匹配多个服务。"],
  not_upgraded: ["This operation is available after all nodes are upgraded.", "所有节点升级后才能执行此操作。"],
  too_large: ["The request is too large.", "请求过大。"],
  too_many_requests: ["Too many operations are in progress. Try again later.", "进行中的操作过多，请稍后重试。"],
  internal: ["The node reported an internal error.", "节点发生内部错误。"],
  upstream_failed: ["Another node or process did not respond.", "其他节点或进程未响应。"],
  unavailable: ["The service is unavailable.", "服务不可用。"],
  disk_full: ["The disk is full.", "磁盘已满。"],
  unknown: ["The request failed.", "请求失败。"],
  no_response: ["The node did not respond.", "节点未响应。"],
}) satisfies Record<ErrorCode, string>;

const m = defineMessages({
  outcomeUnknown: [
    (error: string) => `${error} The change may or may not have been applied.`,
    (error) => `${error}变更可能已生效，也可能未生效。`,
  ],
});

type Code = keyof typeof codes;

/** Codes for responses that have no JSON body. */
const CODE_BY_STATUS: Record<number, Code> = {
  400: "invalid_request",
  401: "unauthenticated",
  403: "forbidden",
  404: "not_found",
  409: "conflict",
  413: "too_large",
  503: "unavailable",
};

/** An unsuccessful response. `message` is the node's English description. The status is 0 if there was no response. */
export class RequestError extends Error {
  readonly status: number;
  readonly code: Code;
  readonly reason: string | undefined;
  readonly args: Record<string, string>;
  /** True if a change may have been applied although the request failed. */
  readonly isOutcomeUnknown: boolean;
  /** The node's warning that it lacked the data of other nodes, which may be the reason for the error. */
  warning: string | null = null;

  constructor(status: number, body: unknown, method = "GET") {
    const fields = (typeof body === "object" && body ? body : { error: body }) as Record<string, unknown>;
    super(typeof fields.error === "string" ? fields.error : "");
    this.status = status;
    this.code = String(fields.code) in codes ? (fields.code as Code) : (CODE_BY_STATUS[status] ?? "unknown");
    this.isOutcomeUnknown = method !== "GET" && (this.code === "unavailable" || this.code === "no_response");
    this.reason = typeof fields.reason === "string" ? fields.reason : undefined;
    this.args = (fields.args ?? {}) as Record<string, string>;
  }
}

/** Returns a summary in the user's language, and the node's own message as the detail. */
export function describeError(error: unknown): { summary: string; detail: string } {
  if (!(error instanceof RequestError)) return { summary: error instanceof Error ? error.message : String(error), detail: "" };
  const reason = (reasons as Record<string, string | ((args: Record<string, string>) => string)>)[error.reason ?? ""];
  const summary = (typeof reason === "function" ? reason(error.args) : reason) ?? codes[error.code];
  return { summary: error.isOutcomeUnknown ? m.outcomeUnknown(summary) : summary, detail: error.message };
}

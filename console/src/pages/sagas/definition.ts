// The text of a saga definition.

import { isJson } from "../../lib";

/** Indents a minified definition. Any other text is kept, because parsing it could round numbers or reorder keys. */
export function indented(json: string): string {
  return isJson(json, "{") && JSON.stringify(JSON.parse(json)) === json ? JSON.stringify(JSON.parse(json), null, 2) : json;
}

/** Returns the name of a definition. The format of Seata's designer has it in the start node. */
export function nameIn(text: string): string | undefined {
  if (isJson(text, "{")) {
    const { Name, nodes } = JSON.parse(text);
    const names = [Name, ...(Array.isArray(nodes) ? nodes.map((node) => node?.stateProps?.StateMachine?.Name) : [])];
    return names.find((name) => typeof name === "string");
  }
  // Seata also accepts text that is not strict JSON, such as text with comments.
  return /["']?\bName["']?\s*:\s*["']([^"']+)/.exec(text)?.[1];
}

// Actions on releases that the user confirms after a diff. They fail if the configuration has changed since that diff.

import { Edit, get, post, url, type Approval, type Stored } from "../../lib";
import type { ConfigItem } from "../../lib/api";
import { describeAudience, itemPath, versionOf, type ItemKey } from "./item";

type Releases = { releases: string };

function toStored(item: ConfigItem): Stored<Releases, ConfigItem> {
  const grays = Object.entries(item.grays).map(([name, gray]) => `# ${name}: ${describeAudience(gray.audience)}\n${gray.release.content}`);
  return { form: { releases: [item.live?.content ?? "", ...grays].join("\n") }, version: versionOf(item), source: item };
}

export class Review extends Edit<Releases, ConfigItem> {
  readonly #key: () => ItemKey;

  constructor(key: () => ItemKey) {
    super({ blank: { releases: "" }, multiline: ["releases"], read: async () => toStored(await get<ConfigItem>(itemPath(key()))) });
    this.#key = key;
  }

  /** The item that the user reviews. */
  get item(): ConfigItem | undefined {
    return this.base.source;
  }

  act(action: "rollback" | "rollout" | "promote" | "halt", body: object, approval: Approval): Promise<unknown> {
    const key = this.#key();
    return this.save((_, { version }) =>
      post(url(`${itemPath(key)}/${action}`, { expected_version: version, ...approval.queryFor(key.namespace) }), body),
    );
  }
}

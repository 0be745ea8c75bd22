// Unpublished edits. They are kept in memory, so that they survive navigation and a change of language.

import { common, Edit, get, type Stored } from "../../lib";
import type { Audience, ConfigItem } from "../../lib/api";
import { describeAudience, formatOfName, itemPath, ROLLOUT, versionOf, type ItemKey } from "./item";
import { m } from "./messages";

/** `audience` is null while there is no gray release and the user has chosen none. */
const BLANK = { content: "", type: "", tags: "", description: "", application: "", audience: null as Audience | null };
type ReleaseForm = typeof BLANK;

/** The edit of a configuration's current release, or of its gray release if `startsGray` is set and there is one. */
export class Draft extends Edit<ReleaseForm, ConfigItem> {
  /** The user can change it only for a new configuration. */
  readonly key: ItemKey;
  readonly #startsGray: boolean;

  constructor(initialKey: ItemKey, startsGray: boolean) {
    const key = $state({ ...initialKey });
    super({
      blank: BLANK,
      nameOf: () => itemPath(key),
      multiline: ["content"],
      labels: {
        type: m.format,
        tags: m.tags,
        description: common.description,
        application: m.application,
        audience: [m.audience, describeAudience],
      },
      read: async () => toStored(await get<ConfigItem>(itemPath(key)), startsGray),
    });
    this.key = key;
    this.#startsGray = startsGray;
  }

  /** The item on which the edit is based. */
  get item(): ConfigItem | undefined {
    return this.base.source;
  }

  get isEncrypted(): boolean {
    return !!editedRelease(this.item, this.#startsGray)?.about.encrypted_data_key;
  }

  /** The selected format, or else the one that the data ID implies. */
  get format(): string {
    return this.form.type || (formatOfName(this.key.data_id) ?? "text");
  }

  /** Follows the stored item until the user types. After that, a change of the item is a conflict. */
  follow(item: ConfigItem): void {
    const current = toStored(item, this.#startsGray);
    if (this.isChanged) this.compareWith(current);
    else this.start(current);
  }

  /** Returns the MD5 that the replaced release must have. An empty string means that it must not exist. */
  expectedMd5(isGray: boolean): string {
    return (isGray ? this.item?.grays[ROLLOUT]?.release : this.item?.live)?.md5 ?? "";
  }
}

const editedRelease = (item: ConfigItem | undefined, startsGray: boolean) => (startsGray && item?.grays[ROLLOUT]?.release) || item?.live;

function toStored(item: ConfigItem, startsGray: boolean): Stored<ReleaseForm, ConfigItem> {
  const release = editedRelease(item, startsGray);
  const { type, tags, description, application } = release?.about ?? BLANK;
  const audience = item.grays[ROLLOUT]?.audience ?? null;
  return { form: { content: release?.content ?? "", type, tags, description, application, audience }, version: versionOf(item), source: item };
}

/** The drafts by the route of their editor. */
export const drafts = new Map<string, Draft>();

window.addEventListener("beforeunload", (event) => {
  if ([...drafts.values()].some((draft) => draft.isChanged)) event.preventDefault();
});

// Three-way merges of a user's input with a concurrent change.

/** The largest table that the comparison of two values may fill. Larger differences count as one changed block. */
const CELLS_MAX = 4_000_000;

export interface Merged<T> {
  value: T;
  /** True if both sides have changed the same part. The user's own input then wins there. */
  overlaps: boolean;
}

/** The replacement of the base's lines from `start` up to `end`. An insertion has an empty range. */
interface Hunk {
  start: number;
  end: number;
  lines: string[];
}

export const isSame = (left: unknown, right: unknown) => JSON.stringify(left) === JSON.stringify(right);

function mergeValue<T>(base: T, mine: T, theirs: T): Merged<T> {
  if (isSame(mine, base)) return { value: theirs, overlaps: false };
  return { value: mine, overlaps: !isSame(theirs, base) && !isSame(theirs, mine) };
}

/** Maps the index of each line of `base` that `changed` keeps to its index there, by the longest common subsequence. */
function keptLines(base: string[], changed: string[]): Map<number, number> {
  const kept = new Map<number, number>();
  let start = 0;
  let baseEnd = base.length;
  let changedEnd = changed.length;
  for (; start < baseEnd && start < changedEnd && base[start] === changed[start]; start++) kept.set(start, start);
  while (baseEnd > start && changedEnd > start && base[baseEnd - 1] === changed[changedEnd - 1]) kept.set(--baseEnd, --changedEnd);

  const width = changedEnd - start + 1;
  const cells = (baseEnd - start + 1) * width;
  if (cells > CELLS_MAX) return kept;

  const lengths = new Uint32Array(cells);
  const cell = (row: number, column: number) => (row - start) * width + column - start;
  const length = (row: number, column: number) => lengths[cell(row, column)] ?? 0;
  for (let row = baseEnd - 1; row >= start; row--) {
    for (let column = changedEnd - 1; column >= start; column--) {
      const isEqual = base[row] === changed[column];
      lengths[cell(row, column)] = isEqual ? length(row + 1, column + 1) + 1 : Math.max(length(row + 1, column), length(row, column + 1));
    }
  }

  for (let row = start, column = start; row < baseEnd && column < changedEnd; ) {
    if (base[row] === changed[column]) kept.set(row++, column++);
    else if (length(row + 1, column) >= length(row, column + 1)) row++;
    else column++;
  }
  return kept;
}

/** Returns the ranges of `base` that `changed` does not keep, each with its replacement. Lines are compared by `keyOf`. */
function hunksBy(base: string[], changed: string[], keyOf: (line: string) => string): Hunk[] {
  const kept = keptLines(base.map(keyOf), changed.map(keyOf)).set(base.length, changed.length);
  const hunks: Hunk[] = [];
  let start = 0;
  let from = 0;
  for (const [end, to] of [...kept].sort(([left], [right]) => left - right)) {
    if (start < end || from < to) hunks.push({ start, end, lines: changed.slice(from, to) });
    if (base[end] !== changed[to]) hunks.push({ start: end, end: end + 1, lines: changed.slice(to, to + 1) });
    start = end + 1;
    from = to + 1;
  }
  return hunks;
}

/** Returns the changes in pieces that are as small as possible, so that changes of neighbouring settings do not overlap. */
function hunksOf(base: string[], changed: string[]): Hunk[] {
  const settingOf = (line: string) => line.replace(/[:=].*/s, "");
  const bySetting = hunksBy(base, changed, (line) => line).flatMap(({ start, end, lines }) =>
    hunksBy(base.slice(start, end), lines, settingOf).map((part) => ({ ...part, start: start + part.start, end: start + part.end })),
  );

  return bySetting.flatMap((hunk) => {
    const isEditedInPlace = hunk.lines.length === hunk.end - hunk.start;
    return isEditedInPlace ? hunk.lines.map((line, index) => ({ start: hunk.start + index, end: hunk.start + index + 1, lines: [line] })) : [hunk];
  });
}

/** Returns the lines of `base` from `start` to `end` after the hunks, which must be sorted and within that range. */
function applyHunks(base: string[], start: number, end: number, hunks: Hunk[]): string[] {
  const changed = hunks.flatMap((hunk, index) => [...base.slice(hunks[index - 1]?.end ?? start, hunk.start), ...hunk.lines]);
  return [...changed, ...base.slice(hunks.at(-1)?.end ?? start, end)];
}

/** Returns true if `hunk` only inserts lines that an adjacent replacement of the other side adds too. */
function isRepeatedBy(hunk: Hunk, other: Hunk): boolean {
  const count = hunk.lines.length;
  const replaced = other.end - other.start;
  if (hunk.start < hunk.end || !replaced || other.lines.length < replaced + count) return false;
  if (hunk.start === other.start) return isSame(hunk.lines, other.lines.slice(0, count));
  return hunk.start === other.end && isSame(hunk.lines, other.lines.slice(-count));
}

export function mergeText(baseText: string, myText: string, theirText: string): Merged<string> {
  const split = (text: string) => (text ? text.split("\n") : []);
  const base = split(baseText);
  const myHunks = hunksOf(base, split(myText));
  const theirHunks = hunksOf(base, split(theirText));
  const notRepeated = (own: Hunk[], others: Hunk[]) => own.filter((hunk) => !others.some((other) => isRepeatedBy(hunk, other)));
  const mine = new Set(notRepeated(myHunks, theirHunks));
  const hunks = [...notRepeated(theirHunks, myHunks), ...mine].sort((left, right) => left.start - right.start || left.end - right.end);

  // A block has the hunks that share a line of the base. Both sides' identical insertions also form one block.
  const blocks: { start: number; end: number; hunks: Hunk[] }[] = [];
  for (const hunk of hunks) {
    const last = blocks.at(-1);
    if (last && (hunk.start < last.end || isSame(last.hunks, [hunk]))) {
      last.end = Math.max(last.end, hunk.end);
      last.hunks.push(hunk);
    } else {
      blocks.push({ start: hunk.start, end: hunk.end, hunks: [hunk] });
    }
  }

  const merged = blocks.map(({ start, end, hunks }) => {
    const side = (isMine: boolean) => applyHunks(base, start, end, hunks.filter((hunk) => mine.has(hunk) === isMine));
    const { value, overlaps } = mergeValue(base.slice(start, end), side(true), side(false));
    return { start, end, lines: value, overlaps };
  });
  return { value: applyHunks(base, 0, base.length, merged).join("\n"), overlaps: merged.some((block) => block.overlaps) };
}

/** Merges field by field, and the fields in `multiline` line by line. */
export function mergeForms<Form extends object>(base: Form, mine: Form, theirs: Form, multiline: (keyof Form)[] = []): Merged<Form> {
  const names = Object.keys({ ...base, ...theirs, ...mine }) as (keyof Form)[];
  const fields = names.map((name) => {
    if (!multiline.includes(name)) return { name, ...mergeValue<unknown>(base[name], mine[name], theirs[name]) };
    return { name, ...mergeText(String(base[name]), String(mine[name]), String(theirs[name])) };
  });

  const present = fields.filter(({ value }) => value !== undefined);
  const value = Object.fromEntries(present.map(({ name, value }) => [name, value])) as Form;
  return { value, overlaps: fields.some((field) => field.overlaps) };
}

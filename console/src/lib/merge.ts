// Three-way merges of a user's input with a concurrent change.

/** The largest table that the comparison of two values may fill. Larger differences count as one changed block. */
const CELLS_MAX = 4_000_000;

export interface Merged<T> {
  value: T;
  /** True if both sides have changed the same part. The user's own input then wins there. */
  overlaps: boolean;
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

/** Merges the lines between two lines that both sides have kept. */
function mergeBlock(base: string[], mine: string[], theirs: string[]): Merged<string[]> {
  const merged = mergeValue(base, mine, theirs);
  if (!merged.overlaps) return merged;

  // Lines that a side has only added before or after the block do not touch the other side's change.
  for (const [adding, other] of [[theirs, mine], [mine, theirs]] as const) {
    if (isSame(adding.slice(adding.length - base.length), base)) {
      return { value: [...adding.slice(0, adding.length - base.length), ...other], overlaps: false };
    }
    if (isSame(adding.slice(0, base.length), base)) return { value: [...other, ...adding.slice(base.length)], overlaps: false };
  }

  // Both sides have edited lines in place, such as neighbouring settings.
  if (mine.length !== base.length || theirs.length !== base.length) return merged;
  const lines = base.map((line, index) => mergeValue(line, mine[index] ?? "", theirs[index] ?? ""));
  return { value: lines.map((line) => line.value), overlaps: lines.some((line) => line.overlaps) };
}

export function mergeText(baseText: string, myText: string, theirText: string): Merged<string> {
  const split = (text: string) => (text ? text.split("\n") : []);
  const base = split(baseText);
  const mine = split(myText);
  const theirs = split(theirText);
  const keptByMe = keptLines(base, mine).set(base.length, mine.length);
  const keptByThem = keptLines(base, theirs).set(base.length, theirs.length);

  const blocks: Merged<string[]>[] = [];
  let next = { base: 0, mine: 0, theirs: 0 };
  for (let index = 0; index <= base.length; index++) {
    const myIndex = keptByMe.get(index);
    const theirIndex = keptByThem.get(index);
    if (myIndex === undefined || theirIndex === undefined) continue;
    blocks.push(mergeBlock(base.slice(next.base, index), mine.slice(next.mine, myIndex), theirs.slice(next.theirs, theirIndex)));
    blocks.push({ value: base.slice(index, index + 1), overlaps: false });
    next = { base: index + 1, mine: myIndex + 1, theirs: theirIndex + 1 };
  }
  return { value: blocks.flatMap((block) => block.value).join("\n"), overlaps: blocks.some((block) => block.overlaps) };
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

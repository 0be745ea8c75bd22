// The positions of the states and transitions in a diagram.

import { Graph, layout } from "@dagrejs/dagre";
import type { DrawnState, SagaDrawing } from "../../lib/api";

const LABEL_CHARACTERS_MAX = 28;
const LABEL_CHARACTER_WIDTH = 6.2;

interface Point {
  x: number;
  y: number;
}

export interface Layout {
  width: number;
  height: number;
  boxes: { state: DrawnState; left: number; top: number; width: number; height: number }[];
  arrows: { path: string; when: string; label: string; at: Point }[];
}

export const isTask = ({ kind }: DrawnState) => kind === "task" || kind === "machine" || kind === "wait";

function sizeOf(state: DrawnState) {
  // The note of a Wait state has two lines.
  if (state.kind === "wait") return { width: 232, height: 78 };
  return isTask(state) ? { width: 232, height: 42 + (state.note ? 18 : 0) + (state.undo ? 18 : 0) } : { width: 150, height: 34 };
}

/** Returns an SVG path through the points, with rounded corners. */
function smoothPath(points: Point[]): string {
  const segments = points.map(({ x, y }, index) => {
    const next = points[index + 1];
    if (index === 0) return `M${x} ${y}`;
    return next ? `Q${x} ${y} ${(x + next.x) / 2} ${(y + next.y) / 2}` : `L${x} ${y}`;
  });
  return segments.join("");
}

export function layOut({ states }: SagaDrawing): Layout {
  const graph = new Graph({ multigraph: true }).setGraph({ nodesep: 24, ranksep: 34, marginx: 4, marginy: 4 });
  // Nodes are named by position, because a state's name may be any string.
  const positions = new Map(states.map(({ name }, index) => [name, index]));
  states.forEach((state, index) => graph.setNode(String(index), sizeOf(state)));
  states.forEach((state, from) => {
    const transitions = state.ways.map(({ when, to }) => ({ when, to: to === null ? undefined : positions.get(to) }));
    if (state.goes_on && from + 1 < states.length) transitions.unshift({ when: "", to: from + 1 });
    transitions.forEach(({ when, to }, index) => {
      const label = when.length > LABEL_CHARACTERS_MAX ? `${when.slice(0, LABEL_CHARACTERS_MAX - 1)}…` : when;
      const size = { width: label.length * LABEL_CHARACTER_WIDTH, height: label ? 14 : 0, labelpos: "c" };
      if (to !== undefined) graph.setEdge(String(from), String(to), { when, label, weight: when ? 1 : 4, ...size }, String(index));
    });
  });
  layout(graph);
  const boxes = states.map((state, index) => {
    const { x, y, width, height } = graph.node(String(index));
    return { state, left: x - width / 2, top: y - height / 2, width, height };
  });
  const arrows = graph.edges().map((edge) => {
    const { points, when, label, x = 0, y = 0 } = graph.edge(edge);
    return { path: smoothPath(points), when, label, at: { x, y } };
  });
  return { width: graph.graph().width ?? 0, height: graph.graph().height ?? 0, boxes, arrows };
}

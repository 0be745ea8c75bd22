// The response of `/cluster`.

export interface Node { node: string; alive: boolean; leads: string[]; behind: number; silent_ms?: number | null }
export interface Group { group: string; leader: string | null; voters: string[]; alive?: string[]; learners?: string[]; may_fail?: number; error?: string }
export interface Cluster { verdict: string; may_fail: number; troubles: string[]; nodes: Node[]; groups: Group[] }

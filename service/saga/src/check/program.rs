//! A saga definition with its child definitions inlined. Each state that starts a child has its own
//! copy of the child's states.

use crate::lang::{Machine, Money, State, StateId, StateKind, Task, Work};

/// Maximum nesting depth of child definitions. Matches the engine's default.
const DEPTH_MAX: usize = 16;
/// Maximum number of states, including all copies.
const NODES_MAX: usize = 4_096;

/// Index of a state among the states of all copies.
pub(super) type Node = usize;

/// One inlined copy of a saga definition.
pub(super) struct Copy<'a> {
    pub machine: &'a Machine,
    /// State that starts this copy, or `None` for the root definition.
    pub caller: Option<Node>,
    /// Index of the copy's first state. Its other states follow contiguously.
    first: Node,
}

pub(super) struct Program<'a> {
    pub copies: Vec<Copy<'a>>,
    /// For each node, the copy that it belongs to.
    of: Vec<usize>,
    /// For each node, the copy that it starts, if any.
    pub starts: Vec<Option<usize>>,
}

impl<'a> Program<'a> {
    /// Inlines the children of `root`. Returns `None` if the result is too large or too deeply
    /// nested.
    pub fn new(root: &'a Machine, find: impl Fn(&str) -> Option<&'a Machine>) -> Option<Self> {
        let mut program = Self {
            copies: Vec::new(),
            of: Vec::new(),
            starts: Vec::new(),
        };
        program.add(root, None, 0, &find)?;
        Some(program)
    }

    fn add(
        &mut self,
        machine: &'a Machine,
        caller: Option<Node>,
        depth: usize,
        find: &impl Fn(&str) -> Option<&'a Machine>,
    ) -> Option<usize> {
        let first = self.of.len();
        let copy = self.copies.len();
        if depth > DEPTH_MAX || first + machine.states.len() > NODES_MAX {
            return None;
        }
        self.copies.push(Copy {
            machine,
            caller,
            first,
        });
        self.of.resize(first + machine.states.len(), copy);
        self.starts.resize(first + machine.states.len(), None);
        for (index, state) in machine.states.iter().enumerate() {
            if let Some(Work::SubMachine(name)) = state.task().map(|task| &task.work)
                && let Some(inner) = find(name)
            {
                let node = first + index;
                self.starts[node] = Some(self.add(inner, Some(node), depth + 1, find)?);
            }
        }
        Some(copy)
    }

    pub fn len(&self) -> usize {
        self.of.len()
    }

    pub fn copy_of(&self, node: Node) -> usize {
        self.of[node]
    }

    pub fn machine_of(&self, node: Node) -> &'a Machine {
        self.copies[self.of[node]].machine
    }

    pub fn id(&self, node: Node) -> StateId {
        let id = node - self.copies[self.of[node]].first;
        StateId(u16::try_from(id).unwrap_or(u16::MAX))
    }

    pub fn state(&self, node: Node) -> &'a State {
        self.machine_of(node).state(self.id(node))
    }

    pub fn task(&self, node: Node) -> Option<&'a Task> {
        self.state(node).task()
    }

    pub fn node(&self, copy: usize, id: StateId) -> Node {
        self.copies[copy].first + usize::from(id.0)
    }

    pub fn start(&self, copy: usize) -> Node {
        self.node(copy, self.copies[copy].machine.start)
    }

    pub fn next(&self, node: Node) -> Option<Node> {
        let next = self.state(node).next?;
        Some(self.node(self.of[node], next))
    }

    pub fn nodes(&self, copy: usize) -> std::ops::Range<Node> {
        let first = self.copies[copy].first;
        first..first + self.copies[copy].machine.states.len()
    }

    /// Returns whether a state debits or credits. Returns `None` for compensation states, which are
    /// checked separately.
    pub fn money(&self, node: Node) -> Option<Money> {
        let state = self.state(node);
        let undoes = state.task().is_some_and(|task| task.is_for_compensation);
        state.money.filter(|_| !undoes)
    }

    pub fn moves_money(&self) -> bool {
        self.copies.iter().any(|copy| moves_money(copy.machine))
    }

    /// Returns whether a fork was written as a `Parallel` state.
    pub fn is_parallel(&self, fork: Node) -> bool {
        matches!(&self.state(fork).kind, StateKind::Fork(of) if of.is_parallel)
    }

    /// Returns whether the branches of a fork contain both a debit and a credit.
    pub fn mixes_money(&self, fork: Node) -> bool {
        let StateKind::Fork(of) = &self.state(fork).kind else {
            return false;
        };
        let copy = self.of[fork];
        let states = of.states.iter().flatten();
        let mut open: Vec<Node> = states.map(|id| self.node(copy, *id)).collect();
        let mut found = [false; 2];
        while let Some(node) = open.pop() {
            match self.money(node) {
                Some(Money::Debit) => found[0] = true,
                Some(Money::Credit) => found[1] = true,
                None => {}
            }
            open.extend(
                self.starts[node]
                    .into_iter()
                    .flat_map(|inner| self.nodes(inner)),
            );
        }
        found == [true; 2]
    }

    /// Returns the name of a state, prefixed with its callers, such as `Sub/Debit`.
    pub fn name(&self, node: Node) -> String {
        let name = self.state(node).name.to_string();
        match self.copies[self.of[node]].caller {
            Some(caller) => format!("{}/{name}", self.name(caller)),
            None => name,
        }
    }
}

pub(crate) fn moves_money(machine: &Machine) -> bool {
    machine.states.iter().any(|state| state.money.is_some())
}

//! A saga definition with its child definitions inlined. Each state that starts a child has its own
//! copy of the child's states.

use crate::lang::{Machine, Money, Settlements, State, StateId, StateKind, Task, Work};

/// Maximum nesting depth of child definitions. Matches the engine's default.
const DEPTH_MAX: usize = 16;
/// Maximum number of states, including all copies.
const NODES_MAX: usize = 4_096;

/// Index of a state among the states of all copies.
pub(super) type Node = usize;

/// One inlined copy of a saga definition.
pub(super) struct InlinedDefinition<'a> {
    pub machine: &'a Machine,
    /// State that starts this copy, or `None` for the root definition.
    pub caller: Option<Node>,
    /// Index of the copy's first state. Its other states follow contiguously.
    first: Node,
    settlements: Settlements,
}

pub(super) struct Program<'a> {
    pub copies: Vec<InlinedDefinition<'a>>,
    /// For each node, the copy that it belongs to.
    copy_by_node: Vec<usize>,
    /// For each node, the copy that it starts, if any.
    pub child_copies: Vec<Option<usize>>,
}

impl<'a> Program<'a> {
    /// Inlines the children of `root`. Returns `None` if the result is too large or too deeply
    /// nested.
    pub fn new(root: &'a Machine, find: impl Fn(&str) -> Option<&'a Machine>) -> Option<Self> {
        let mut program = Self {
            copies: Vec::new(),
            copy_by_node: Vec::new(),
            child_copies: Vec::new(),
        };
        program.inline(root, None, 0, &find)?;
        Some(program)
    }

    fn inline(
        &mut self,
        machine: &'a Machine,
        caller: Option<Node>,
        depth: usize,
        find: &impl Fn(&str) -> Option<&'a Machine>,
    ) -> Option<usize> {
        let first = self.copy_by_node.len();
        let copy = self.copies.len();
        if depth > DEPTH_MAX || first + machine.states.len() > NODES_MAX {
            return None;
        }

        self.copies.push(InlinedDefinition {
            machine,
            caller,
            first,
            settlements: Settlements::of(machine),
        });
        self.copy_by_node.resize(first + machine.states.len(), copy);
        self.child_copies.resize(first + machine.states.len(), None);

        for (index, state) in machine.states.iter().enumerate() {
            if let Some(Work::SubMachine(name)) = state.task().map(|task| &task.work)
                && let Some(child) = find(name)
            {
                let node = first + index;
                self.child_copies[node] = Some(self.inline(child, Some(node), depth + 1, find)?);
            }
        }

        Some(copy)
    }

    pub fn len(&self) -> usize {
        self.copy_by_node.len()
    }

    pub fn copy_of(&self, node: Node) -> usize {
        self.copy_by_node[node]
    }

    pub fn machine_of(&self, node: Node) -> &'a Machine {
        self.copies[self.copy_by_node[node]].machine
    }

    pub fn state_id(&self, node: Node) -> StateId {
        let id = node - self.copies[self.copy_by_node[node]].first;
        StateId(u16::try_from(id).unwrap_or(u16::MAX))
    }

    pub fn state(&self, node: Node) -> &'a State {
        self.machine_of(node).state(self.state_id(node))
    }

    pub fn task(&self, node: Node) -> Option<&'a Task> {
        self.state(node).task()
    }

    pub fn node(&self, copy: usize, id: StateId) -> Node {
        self.copies[copy].first + usize::from(id.0)
    }

    pub fn start_node(&self, copy: usize) -> Node {
        self.node(copy, self.copies[copy].machine.start)
    }

    pub fn next(&self, node: Node) -> Option<Node> {
        let next = self.state(node).next?;
        Some(self.node(self.copy_by_node[node], next))
    }

    pub fn nodes(&self, copy: usize) -> std::ops::Range<Node> {
        let first = self.copies[copy].first;
        first..first + self.copies[copy].machine.states.len()
    }

    /// Returns whether a state debits or credits. Returns `None` for compensation states, which are
    /// checked separately.
    pub fn money_direction(&self, node: Node) -> Option<Money> {
        let state = self.state(node);
        let is_compensation = state.task().is_some_and(|task| task.is_for_compensation);
        state.money.filter(|_| !is_compensation)
    }

    pub fn moves_money(&self) -> bool {
        self.can_move_money(0)
    }

    /// Returns whether a copy, or one that it starts, has a debit or a credit.
    pub fn can_move_money(&self, copy: usize) -> bool {
        let mut children = self.nodes(copy).filter_map(|node| self.child_copies[node]);
        moves_money(self.copies[copy].machine) || children.any(|child| self.can_move_money(child))
    }

    /// Returns the payment whose result a state learns.
    pub fn settled_by(&self, node: Node) -> Option<Node> {
        let copy = self.copy_of(node);
        let payment = self.copies[copy]
            .settlements
            .settled_by(self.state_id(node));
        Some(self.node(copy, payment?))
    }

    /// Returns whether a state's result is learnt by another state.
    pub fn is_payment(&self, node: Node) -> bool {
        let settlements = &self.copies[self.copy_of(node)].settlements;
        settlements.is_payment(self.state_id(node))
    }

    /// Returns whether a fork was written as a `Parallel` state.
    pub fn is_parallel(&self, fork: Node) -> bool {
        matches!(&self.state(fork).kind, StateKind::Fork(state) if state.is_parallel)
    }

    /// Returns whether the branches of a fork contain both a debit and a credit.
    pub fn has_debit_and_credit(&self, fork: Node) -> bool {
        let StateKind::Fork(fork_state) = &self.state(fork).kind else {
            return false;
        };

        let copy = self.copy_by_node[fork];
        let states = fork_state.states.iter().flatten();
        let mut pending: Vec<Node> = states.map(|id| self.node(copy, *id)).collect();
        let mut found = [false; 2];

        while let Some(node) = pending.pop() {
            match self.money_direction(node) {
                Some(Money::Debit) => found[0] = true,
                Some(Money::Credit) => found[1] = true,
                None => {}
            }
            pending.extend(
                self.child_copies[node]
                    .into_iter()
                    .flat_map(|child| self.nodes(child)),
            );
        }

        found == [true; 2]
    }

    /// Returns the name of a state, prefixed with its callers, such as `Sub/Debit`.
    pub fn qualified_name(&self, node: Node) -> String {
        let name = self.state(node).name.to_string();
        match self.copies[self.copy_by_node[node]].caller {
            Some(caller) => format!("{}/{name}", self.qualified_name(caller)),
            None => name,
        }
    }
}

pub(crate) fn moves_money(machine: &Machine) -> bool {
    machine.states.iter().any(|state| state.money.is_some())
}

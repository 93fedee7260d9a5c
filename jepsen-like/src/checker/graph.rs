//! A directed graph with labelled edges: its strongly connected components and short cycles.
//!
//! Invariant: components take time linear in the graph, without recursion. The search for a
//! short cycle is bounded: in a huge component it may miss the shortest.

use std::collections::VecDeque;

/// A set of labels, one bit each.
pub(super) type Labels = u8;

/// The maximum number of edges that the search for a short cycle follows in one component.
const STEPS_MAX: usize = 4_000_000;
/// Nodes from which it starts.
const STARTS_MAX: usize = 256;
const UNSEEN: u32 = u32::MAX;

/// An edge. An unlabelled edge belongs to every subgraph and has length zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Edge {
    pub(super) from: u32,
    pub(super) to: u32,
    pub(super) label: Labels,
}

/// Edges by where they begin.
pub(super) struct Graph {
    starts: Vec<u32>,
    edges: Vec<Edge>,
}

impl Graph {
    pub(super) fn new(nodes: usize, mut edges: Vec<Edge>) -> Self {
        edges.sort_unstable();
        let mut starts = vec![0; nodes + 1];
        for edge in &edges {
            starts[edge.from as usize + 1] += 1;
        }
        for node in 0..nodes {
            starts[node + 1] += starts[node];
        }
        Self { starts, edges }
    }

    fn edges(&self, node: u32) -> &[Edge] {
        let node = node as usize;
        &self.edges[self.starts[node] as usize..self.starts[node + 1] as usize]
    }

    /// Components of more than one node, over the edges with these labels. Tarjan's algorithm.
    pub(super) fn components(&self, labels: Labels) -> Vec<Vec<u32>> {
        let nodes = self.starts.len() - 1;
        let mut search = Components {
            graph: self,
            labels,
            order: vec![UNSEEN; nodes],
            low: vec![0; nodes],
            is_open: vec![false; nodes],
            open: Vec::new(),
            next: 0,
            found: Vec::new(),
        };
        for node in 0..nodes as u32 {
            if search.order[node as usize] == UNSEEN {
                search.visit(node);
            }
        }
        search.found
    }

    /// A cycle inside a component with as few labelled edges as possible.
    pub(super) fn short_cycle(&self, component: &[u32], labels: Labels) -> Vec<Edge> {
        let mut nodes = component.to_vec();
        nodes.sort_unstable();
        let within = Component {
            graph: self,
            nodes,
            labels,
        };
        let edges: usize = component.iter().map(|node| self.edges(*node).len()).sum();
        let starts = (STEPS_MAX / edges.max(1)).clamp(1, STARTS_MAX);
        let starts = component.iter().take(starts);
        let cycles = starts.filter_map(|start| within.cycle_from(*start));
        let length = |cycle: &Vec<Edge>| cycle.iter().filter(|edge| edge.label != 0).count();
        cycles.min_by_key(length).unwrap_or_default()
    }
}

/// One strongly connected component. Search state is indexed by a node's position in the component, so a search
/// costs time in proportion to the component and not to the graph.
struct Component<'a> {
    graph: &'a Graph,
    /// In order.
    nodes: Vec<u32>,
    labels: Labels,
}

impl Component<'_> {
    fn place(&self, node: u32) -> Option<usize> {
        self.nodes.binary_search(&node).ok()
    }

    /// The shortest path from a node back to itself.
    fn cycle_from(&self, start: u32) -> Option<Vec<Edge>> {
        let mut distance = vec![UNSEEN; self.nodes.len()];
        let mut came_by: Vec<Option<Edge>> = vec![None; self.nodes.len()];
        let mut queue = VecDeque::from([(start, 0)]);
        while let Some((node, so_far)) = queue.pop_front() {
            if node == start && so_far > 0 {
                break;
            }
            if node != start && distance[self.place(node)?] < so_far {
                continue;
            }
            for edge in self.graph.edges(node) {
                let is_free = edge.label == 0;
                let further = so_far + u32::from(!is_free);
                let is_usable = is_free || edge.label & self.labels != 0;
                let Some(to) = self.place(edge.to).filter(|_| is_usable) else {
                    continue;
                };
                if further < distance[to] {
                    distance[to] = further;
                    came_by[to] = Some(*edge);
                    if is_free {
                        queue.push_front((edge.to, further));
                    } else {
                        queue.push_back((edge.to, further));
                    }
                }
            }
        }
        let mut cycle = vec![came_by[self.place(start)?]?];
        while let Some(edge) = cycle.last().filter(|edge| edge.from != start) {
            cycle.push(came_by[self.place(edge.from)?]?);
        }
        cycle.reverse();
        Some(cycle)
    }
}

struct Components<'a> {
    graph: &'a Graph,
    labels: Labels,
    order: Vec<u32>,
    low: Vec<u32>,
    is_open: Vec<bool>,
    open: Vec<u32>,
    next: u32,
    found: Vec<Vec<u32>>,
}

impl Components<'_> {
    fn visit(&mut self, root: u32) {
        // The depth-first path: each node with the index of its next edge.
        let mut way = vec![(root, 0_usize)];
        self.enter(root);
        while let Some((node, next)) = way.last_mut() {
            let node = *node;
            let Some(edge) = self.graph.edges(node).get(*next) else {
                way.pop();
                if let Some((before, _)) = way.last() {
                    let (before, low) = (*before as usize, self.low[node as usize]);
                    self.low[before] = self.low[before].min(low);
                }
                self.leave(node);
                continue;
            };
            *next += 1;
            if edge.label != 0 && edge.label & self.labels == 0 {
                continue;
            }
            let to = edge.to as usize;
            if self.order[to] == UNSEEN {
                self.enter(edge.to);
                way.push((edge.to, 0));
            } else if self.is_open[to] {
                let node = node as usize;
                self.low[node] = self.low[node].min(self.order[to]);
            }
        }
    }

    fn enter(&mut self, node: u32) {
        let place = node as usize;
        (self.order[place], self.low[place]) = (self.next, self.next);
        self.next += 1;
        self.is_open[place] = true;
        self.open.push(node);
    }

    /// If `node` is the root of a component, completes that component.
    fn leave(&mut self, node: u32) {
        let place = node as usize;
        if self.low[place] != self.order[place] {
            return;
        }
        let first = self.open.iter().rposition(|open| *open == node);
        let component = self.open.split_off(first.unwrap_or(0));
        for member in &component {
            self.is_open[*member as usize] = false;
        }
        if component.len() > 1 {
            self.found.push(component);
        }
    }
}

#[cfg(test)]
mod tests;

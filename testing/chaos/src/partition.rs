//! Creates and heals network partitions between members.

use std::sync::Arc;

use support::failure::Outcome;
use support::namespaces::Cut;
use support::random::Rng;
use tokio::task::block_in_place;

use crate::addresses::machine;
use crate::cluster::Cluster;
use crate::proxy::Rule;
use crate::schedule::Shape;

/// An active partition: the directed links that are cut.
pub struct Partition {
    cluster: Arc<Cluster>,
    pairs: Vec<(usize, usize)>,
    how: Cut,
}

impl Partition {
    pub fn make(cluster: &Arc<Cluster>, pairs: Vec<(usize, usize)>, how: Cut) -> Outcome<Partition> {
        for &(from, to) in &pairs {
            match &cluster.proxy {
                Some(proxy) => proxy.set(from, to, Rule::Hold),
                None => block_in_place(|| machine(from).cut(&machine(to), how))?,
            }
        }
        Ok(Partition { cluster: Arc::clone(cluster), pairs, how })
    }

    pub fn heal(self) -> Outcome {
        for &(from, to) in &self.pairs {
            match &self.cluster.proxy {
                Some(proxy) => proxy.set(from, to, Rule::Pass),
                None => block_in_place(|| machine(from).restore(&machine(to), self.how))?,
            }
        }
        Ok(())
    }
}

/// Returns the directed links to cut for a shape.
pub fn pairs(shape: Shape, members: &[usize], leader: usize, rng: &mut Rng) -> Vec<(usize, usize)> {
    let mut others: Vec<usize> = members.iter().copied().filter(|member| *member != leader).collect();
    for index in (1..others.len()).rev() {
        others.swap(index, rng.index(index + 1));
    }
    // The size of the largest minority.
    let minority = (members.len() - 1) / 2;
    match shape {
        Shape::LeaderAlone | Shape::Flapping => both(&[leader], &others),
        Shape::OneLink => both(&[leader], &others[..1]),
        Shape::LeaderMute => others.iter().map(|other| (leader, *other)).collect(),
        Shape::LeaderDeaf => others.iter().map(|other| (*other, leader)).collect(),
        Shape::LeaderInMinority => {
            let (with, without) = others.split_at(minority.saturating_sub(1));
            both(&[&[leader], with].concat(), without)
        }
        Shape::LeaderInMajority => {
            let (without, with) = others.split_at(minority);
            both(&[&[leader], with].concat(), without)
        }
        Shape::Shattered => {
            let all = members.iter().flat_map(|from| members.iter().map(move |to| (*from, *to)));
            all.filter(|(from, to)| from != to).collect()
        }
        Shape::Bridge => {
            // The last of `others` is the bridge, so one side loses contact with the leader.
            let sides = &others[..others.len() - 1];
            let (left, right) = sides.split_at(sides.len() / 2);
            both(&[&[leader], left].concat(), right)
        }
    }
}

fn both(left: &[usize], right: &[usize]) -> Vec<(usize, usize)> {
    let across = left.iter().flat_map(|a| right.iter().map(move |b| (*a, *b)));
    across.flat_map(|(a, b)| [(a, b), (b, a)]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the sorted links that a shape cuts among `count` members, with member 1 as leader.
    fn cut(shape: Shape, count: usize) -> Vec<(usize, usize)> {
        let members: Vec<usize> = (0..count).collect();
        let mut pairs = pairs(shape, &members, 1, &mut Rng::new(9));
        pairs.sort_unstable();
        let all = pairs.len();
        pairs.dedup();
        assert_eq!(pairs.len(), all, "{shape:?}: none twice");
        pairs
    }

    #[test]
    fn each_shape_cuts_the_expected_links() {
        assert_eq!(cut(Shape::LeaderAlone, 3), [(0, 1), (1, 0), (1, 2), (2, 1)]);
        assert_eq!(cut(Shape::LeaderMute, 3), [(1, 0), (1, 2)]);
        assert_eq!(cut(Shape::LeaderDeaf, 3), [(0, 1), (2, 1)]);
        assert_eq!(cut(Shape::Shattered, 3).len(), 6);
        assert!(
            matches!(cut(Shape::OneLink, 5)[..], [(a, b), (c, d)] if (a, b) == (d, c) && [a, b].contains(&1))
        );
        // Two of five are a minority: 2 x 3 pairs in both directions.
        for shape in [Shape::LeaderInMinority, Shape::LeaderInMajority, Shape::LeaderAlone] {
            let expected = if shape == Shape::LeaderAlone { 8 } else { 12 };
            assert_eq!(cut(shape, 5).len(), expected, "{shape:?}");
        }
        // Exactly one member keeps all its links.
        for count in [3, 5] {
            let pairs = cut(Shape::Bridge, count);
            let bridges = (0..count).filter(|member| !pairs.iter().any(|(from, _)| from == member));
            assert_eq!(bridges.count(), 1, "{pairs:?}");
        }
    }
}

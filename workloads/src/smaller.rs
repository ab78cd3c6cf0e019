//! Shrinking support: operations that simplify a plan, used to find a minimal reproducer.

use std::sync::Arc;

use crate::stage::Workload;

/// A numeric plan parameter that the shrinker may reduce.
#[derive(Debug)]
pub struct Number<'a> {
    /// The parameter's current value.
    pub value: &'a mut u64,
    /// The minimum to which the value may be reduced.
    pub low: u64,
}

impl<'a> Number<'a> {
    /// Wraps a parameter that may be reduced to `low`.
    pub fn new(value: &'a mut u64, low: u64) -> Self {
        Self { value, low }
    }
}

/// The plan of a workload. It creates the workload for a run and lets the shrinker simplify it.
pub trait Planned {
    /// Creates the workload, positioned at the start of this plan.
    fn workload(&self) -> Arc<dyn Workload>;

    /// Returns the topics that the plan uses.
    fn topics(&self) -> &[String];

    /// Returns the number of removable operations, such as a producer's sends or a consumer's join
    /// and leave cycles. A consumer's final stay is not counted.
    fn operations(&self) -> usize;

    /// Removes the operations for which `should_remove` returns true. `should_remove` is called once per operation,
    /// in the order that [`Planned::operations`] counts them. Delays are adjusted so that the
    /// remaining operations keep their scheduled times.
    fn remove_operations(&mut self, should_remove: &mut dyn FnMut() -> bool);

    /// Removes topics together with their sends and queries. `kept` has one flag per topic, and at
    /// least one flag is true.
    fn retain_topics(&mut self, kept: &[bool]);

    /// Keeps only the clients for whose node name `keep` returns true.
    fn retain_clients(&mut self, keep: &dyn Fn(&str) -> bool);

    /// Returns the parameters that the shrinker may reduce, in a stable order.
    fn numbers(&mut self) -> Vec<Number<'_>>;
}

/// A client operation that is preceded by a delay.
pub(crate) trait Operation {
    /// Returns the delay before the operation.
    fn pause_ms(&mut self) -> &mut u64;
}

/// An operation that refers to one of the plan's topics.
pub(crate) trait TopicOperation: Operation {
    /// Returns the operation's index into the plan's topics.
    fn topic(&mut self) -> &mut usize;
}

/// Removes the operations for which `should_remove` returns true, and adds their delays to the next
/// remaining operation.
pub(crate) fn remove_ops<O: Operation>(
    ops: &mut Vec<O>,
    mut should_remove: impl FnMut(&mut O) -> bool,
) {
    let mut waited_ms = 0;
    ops.retain_mut(|op| {
        waited_ms += *op.pause_ms();
        let stays = !should_remove(op);
        if stays {
            *op.pause_ms() = std::mem::take(&mut waited_ms);
        }
        stays
    });
}

/// Removes the operations on topics that are not `kept`, and renumbers the topic indexes of the
/// remaining operations.
pub(crate) fn remove_topic_ops<O: TopicOperation>(ops: &mut Vec<O>, kept: &[bool]) {
    remove_ops(ops, |op| !kept[*op.topic()]);
    for op in ops {
        let topic = op.topic();
        *topic = kept[..*topic].iter().filter(|is_kept| **is_kept).count();
    }
}

/// Keeps the elements of `all` whose flag in `kept` is true.
pub(crate) fn retain<T>(all: &mut Vec<T>, kept: &[bool]) {
    let mut kept = kept.iter();
    all.retain(|_| kept.next() == Some(&true));
}

//! A process group that ends with its owner.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

/// A group of processes, including their descendants, that is killed when this value is dropped.
///
/// Its first member is a shell that kills the group when its input closes. That also happens if
/// this process dies, for example on Ctrl-C, which reaches no other process group.
pub(crate) struct ProcessGroup(Child);

impl ProcessGroup {
    pub(crate) fn new() -> io::Result<Self> {
        let mut shell = Command::new("sh");
        shell.args(["-c", "read -r line; kill -s KILL 0"]).stdin(Stdio::piped()).process_group(0);
        shell.spawn().map(Self)
    }

    pub(crate) fn spawn(&self, command: &mut Command) -> io::Result<Child> {
        command.process_group(self.0.id().cast_signed()).spawn()
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // `wait` first closes the shell's input.
        let _ = self.0.wait();
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    #[test]
    fn the_descendants_of_a_killed_member_end_with_the_group() {
        let group = ProcessGroup::new().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", "(echo started; sleep 60; echo survived) & wait"]);
        let mut member = group.spawn(command.stdout(Stdio::piped())).unwrap();
        let mut lines = BufReader::new(member.stdout.take().unwrap()).lines().map(Result::unwrap);
        assert_eq!(lines.next().as_deref(), Some("started"));
        member.kill().unwrap();
        member.wait().unwrap();
        drop(group);
        assert_eq!(lines.next(), None);
    }
}

//! Tests of a node with a full disk. It rejects writes, serves reads, can restart, and recovers
//! automatically once there is free space.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use diwan_testkit::{Node, decode_output, free_host};

use crate::support::{diwan, start_on_host, start_on_host_with};

/// Size of the test disk. It exceeds the usage of an idle node by a few log segments.
const DISK_SIZE_OPTION: &str = "size=400m";
/// Maximum number of 64 KB writes. Their total exceeds the size of the disk.
const CHANGES_MAX: usize = 10_000;
const KEYS: usize = 100;

/// A small tmpfs in its own mount namespace. It is unmounted on drop.
struct SmallDisk {
    keeper: Child,
    directory: PathBuf,
}

impl SmallDisk {
    fn mount(directory: &Path) -> Self {
        fs::create_dir(directory).unwrap();
        let script =
            format!("mount -t tmpfs -o {DISK_SIZE_OPTION} none \"$0\" && echo && exec cat");
        let mut keeper = Command::new("unshare")
            .args(["--user", "--map-root-user", "--mount", "sh", "-c", &script])
            .arg(directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();

        let mut ready = String::new();
        let output = BufReader::new(keeper.stdout.as_mut().unwrap()).read_line(&mut ready);
        let disk = Self {
            keeper,
            directory: directory.to_owned(),
        };
        assert!(output.unwrap() > 0, "cannot mount a tmpfs");
        disk
    }

    /// Returns the path through which this process can access a file on the disk.
    fn file_path(&self, name: &str) -> PathBuf {
        let inside = self.directory.strip_prefix("/").unwrap().join(name);
        PathBuf::from(format!("/proc/{}/root", self.keeper.id())).join(inside)
    }

    fn fill(&self) {
        let mut file = File::create(self.file_path("filler")).unwrap();
        for bytes in [1 << 20, 4096] {
            while file.write_all(&vec![1; bytes]).is_ok() {}
        }
    }

    /// Returns a command that runs `diwan` in the disk's mount namespace.
    fn diwan(&self) -> Command {
        let target = self.keeper.id().to_string();
        let mut command = Command::new("nsenter");
        command.args(["--user", "--preserve-credentials", "--mount", "--target"]);
        command.arg(target).arg(diwan().get_program());
        command
    }

    fn start_node(&self, host: &str) -> Node {
        start_on_host_with(self.diwan(), &self.directory.join("data"), host, &[])
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = self.keeper.kill();
        let _ = self.keeper.wait();
    }
}

#[test]
#[ignore = "needs user namespaces"]
fn full_disk_rejects_writes_until_space_is_freed() {
    let root = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(&root.path().join("disk"));
    let host = free_host();
    let mut node = disk.start_node(&host);
    node.wait_for_ok("GET /readyz", "");

    // Write until the node rejects a write, and remember the last acknowledged value of each key.
    disk.fill();
    let mut written = vec![String::new(); KEYS];
    let value = |number: usize| format!("{number} ").repeat(10_000);
    let rejection = (0..CHANGES_MAX).find_map(|number| {
        let key = number % KEYS;
        let response = node.try_request(&format!("PUT /meta/{key}"), &value(number));
        match response.expect("every write gets a response") {
            (200, _) => written[key] = value(number),
            // This is the write that filled the disk. It may be applied later.
            (500, reason) if reason.contains("may or may not have been applied") => {
                written[key].clear()
            }
            rejected => return Some(rejected),
        }
        None
    });

    let (code, reason) = rejection.expect("the disk is never full");
    assert!(code == 507 && reason.contains("disk"), "{code} {reason}");
    let status = node.wait_for_ok("GET /cluster", "");
    assert!(status.contains("has a full disk"), "{status}");

    // Acknowledged values stay readable while the disk is full, also after a restart.
    let assert_values_kept = |node: &Node| {
        for (key, value) in written
            .iter()
            .enumerate()
            .filter(|(_, value_text)| !value_text.is_empty())
        {
            assert_eq!(
                node.wait_for_ok(&format!("GET /meta/{key}"), ""),
                *value,
                "{key}"
            );
        }
    };
    assert_values_kept(&node);
    node.kill();

    let node = disk.start_node(&host);
    assert_values_kept(&node);
    // A few writes may still fit into the end of the current segment.
    let mut responses =
        (0..CHANGES_MAX).map(|_| node.try_request("PUT /meta/more", &value(0)).unwrap());
    let (code, reason) = responses.find(|(code, _)| *code != 200).unwrap();
    assert!(
        code == 507 || reason.contains("may or may not have been applied"),
        "{code} {reason}"
    );

    // Writes resume without a restart once there is space.
    fs::remove_file(disk.file_path("filler")).unwrap();
    node.wait_for_ok("PUT /meta/more", "after all");
    assert_eq!(node.wait_for_ok("GET /meta/more", ""), "after all");
    assert_values_kept(&node);
}

#[test]
#[ignore = "needs user namespaces"]
fn restore_on_a_full_disk_leaves_no_empty_cluster_and_can_be_retried() {
    let root = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(&root.path().join("disk"));
    let host = free_host();
    let backup = root.path().join("backup").display().to_string();

    let lost = start_on_host(root.path(), &host, &[]);
    lost.wait_for_ok("PUT /meta/owner", "Ann");
    lost.cli_ok(&["backup", &backup]);
    drop(lost);

    let restore = || {
        let mut restore = disk.diwan();
        restore.args(["restore", &backup, "--data"]);
        decode_output(restore.arg(disk.directory.join("data")).output().unwrap()).0
    };

    disk.fill();
    let filler = File::options().write(true).open(disk.file_path("filler"));
    filler.unwrap().set_len(390 << 20).unwrap();
    assert_eq!(restore(), 1);

    fs::remove_file(disk.file_path("filler")).unwrap();
    assert_eq!(disk.start_node(&host).wait_for_exit().code(), Some(6));
    assert_eq!(restore(), 0);
    assert_eq!(
        disk.start_node(&host).wait_for_ok("GET /meta/owner", ""),
        "Ann"
    );
}

//! A running node: its process, its admin API and CLI commands against it.

use std::path::PathBuf;
use std::process::{Command, ExitStatus};

use serde_json::Value;

use crate::builder::Launcher;
use crate::{Process, Signal, decode_output, eventually, raw_http_request};

/// A `diwan server` process, started by a [`crate::NodeBuilder`]. It is killed when dropped, and
/// prints its log if the test is failing.
pub struct Node {
    /// The node's name in a cluster, which is the address of its node port.
    pub id: String,
    /// IP address of the client ports.
    pub host: String,
    /// Address of the admin API.
    pub admin: String,
    /// The data directory.
    pub data: PathBuf,
    pub(crate) process: Process,
    pub(crate) launcher: Launcher,
}

/// Control of the process.
impl Node {
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Sends a signal to the running node. `STOP` pauses it, and `CONT` resumes it.
    #[track_caller]
    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }

    /// Kills the node with SIGKILL, which simulates a crash.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Shuts the node down with SIGTERM, and returns its exit code.
    #[track_caller]
    pub fn stop(&mut self) -> Option<i32> {
        self.signal(Signal::TERM);
        self.wait_for_exit().code()
    }

    /// Sends a signal and waits for the node to exit. Returns its exit code and its log.
    #[track_caller]
    pub fn stop_with(mut self, signal: Signal) -> (Option<i32>, String) {
        self.signal(signal);
        (self.wait_for_exit().code(), self.log())
    }

    /// Starts the node again with the same options and data, and waits until it is live. A node
    /// that is still running is killed first.
    #[track_caller]
    pub fn restart(&mut self) {
        self.kill();
        self.process = self.launcher.spawn(self.process.log_path());
        self.wait_for_start();
    }

    /// Like [`Self::restart`], but runs `program` from now on, as an upgrade does.
    #[track_caller]
    pub fn restart_with(&mut self, program: Command) {
        self.launcher.replace_program(program);
        self.restart();
    }

    #[track_caller]
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        self.process.wait_for_exit()
    }

    /// Returns the node's log since its last start.
    pub fn log(&self) -> String {
        self.process.log()
    }

    /// Waits until [`Self::log`] contains `text` at least `count` times.
    #[track_caller]
    pub fn wait_for_log(&self, text: &str, count: usize) {
        self.process.wait_for_log(text, count);
    }

    #[track_caller]
    pub(crate) fn wait_for_start(&mut self) {
        eventually(&format!("node {} to start", self.id), || {
            if let Some(status) = self.process.exit_status() {
                panic!("node {} exited during its start: {status}", self.id);
            }

            match self.try_request("GET /livez", "") {
                Some((200, _)) => Ok(()),
                other => Err(other),
            }
        });
    }
}

/// Requests to the admin API. A request is a method and a path, such as `GET /raft`.
impl Node {
    /// Sends a request without a content type, and returns the status code and the body.
    #[track_caller]
    pub fn http(&self, request: &str, body: &str) -> (u16, String) {
        let headers = format!("Host: {}\r\n", self.admin);
        raw_http_request(&self.admin, request, &headers, body).expect(request)
    }

    /// Sends a request with the JSON content type. Returns `None` if the node does not respond.
    pub fn try_request(&self, request: &str, body: &str) -> Option<(u16, String)> {
        let headers = format!("Host: {}\r\nContent-Type: application/json\r\n", self.admin);
        raw_http_request(&self.admin, request, &headers, body)
    }

    /// Repeats a request until its status code and body satisfy `is_expected`. Returns the body.
    #[track_caller]
    pub fn wait_for_response(
        &self,
        request: &str,
        body: &str,
        is_expected: impl Fn(u16, &str) -> bool,
    ) -> String {
        let expected = format!("a matching response to {request} from {}", self.id);
        eventually(&expected, || match self.try_request(request, body) {
            Some((status, response)) if is_expected(status, &response) => Ok(response),
            other => Err(other),
        })
    }

    /// Repeats a request until its status code is 200, and returns the body.
    #[track_caller]
    pub fn wait_for_ok(&self, request: &str, body: &str) -> String {
        self.wait_for_response(request, body, |status, _| status == 200)
    }

    /// Repeats a request until the response body contains `text`, regardless of the status code.
    #[track_caller]
    pub fn wait_for_text(&self, request: &str, text: &str) -> String {
        self.wait_for_response(request, "", |_, response| response.contains(text))
    }

    /// Repeats a GET request until its JSON body satisfies `is_expected`, and returns that body.
    #[track_caller]
    pub fn wait_for_json(&self, path: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
        let body = self.wait_for_response(&format!("GET {path}"), "", |status, body| {
            status == 200 && is_expected(&serde_json::from_str(body).unwrap())
        });
        serde_json::from_str(&body).unwrap()
    }

    /// Repeats a GET request until it succeeds, and returns its JSON body.
    #[track_caller]
    pub fn get(&self, path: &str) -> Value {
        self.wait_for_json(path, |_| true)
    }

    /// Waits until the readiness check passes.
    #[track_caller]
    pub fn wait_for_ready(&self) {
        self.wait_for_ok("GET /readyz", "");
    }

    /// Waits until the node is ready and its config, job, mq and tx roles respond.
    #[track_caller]
    pub fn wait_for_roles(&self) {
        self.wait_for_ready();
        for path in [
            "config/v1/items",
            "job/v1/jobs",
            "mq/v1/topics",
            "tx/v1/transactions",
        ] {
            self.wait_for_ok(&format!("GET /{path}"), "");
        }
    }

    /// Waits until the node is ready and has committed entries in all of its Raft groups. A member
    /// does not vote before that, so a test must wait for it before it kills a leader.
    #[track_caller]
    pub fn wait_for_groups(&self) {
        self.wait_for_ready();
        for group in self.get("/raft")["groups"].as_array().unwrap() {
            let path = format!("/raft/{}", group.as_str().unwrap());
            self.wait_for_json(&path, |group| group["committed"].as_u64() > Some(0));
        }
        self.wait_for_ready();
    }

    /// Waits until all logs have the newest version, and thereby all features of this release.
    #[track_caller]
    pub fn wait_for_upgrade(&self) {
        for group in self.get("/raft")["groups"].as_array().unwrap() {
            let path = format!("/raft/{}", group.as_str().unwrap());
            self.wait_for_json(&path, |group| {
                group["version"] == group["program_version"] && !group["cluster_id"].is_null()
            });
        }
    }
}

/// CLI commands. They get this node's `--admin`, unless their arguments have that option.
impl Node {
    /// Runs a command, and returns its exit code, standard output and standard error.
    pub fn cli(&self, arguments: &[&str]) -> (i32, String, String) {
        let mut command = self.launcher.cli_command();
        command.args(arguments);
        if !arguments.contains(&"--admin") {
            command.args(["--admin", &self.admin]);
        }

        decode_output(command.output().unwrap())
    }

    /// Runs a command that must succeed, and returns its standard output.
    #[track_caller]
    pub fn cli_ok(&self, arguments: &[&str]) -> String {
        let (code, stdout, stderr) = self.cli(arguments);
        assert_eq!(code, 0, "{arguments:?}: {stdout}{stderr}");
        stdout
    }
}

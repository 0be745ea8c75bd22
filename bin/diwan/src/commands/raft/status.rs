//! `diwan raft status`.

use diwan_core_terminal::columns;
use diwan_wire_admin::logs::RaftGroup;

/// Formats a group as several of its members see it.
pub(super) fn format_status(group: &str, views: &[RaftGroup]) -> String {
    let Some(newest) = views.iter().max_by_key(|view| view.term) else {
        return String::new();
    };

    let version = newest.version;
    let term = newest.term;
    let leader = newest.leader.as_deref().unwrap_or("none");
    let mut out = format!("group {group}, version {version}, term {term}, leader {leader}\n\n");
    out += &columns!(for view in views;
        "NODE" => view.node, "ROLE" => role_label(view), "MAX VERSION" => view.program_version,
        "TERM" => view.term, "COMMITTED" => view.committed, "APPLIED" => view.applied,
        "LAST" => view.last, "DURABLE" => view.durable, "SNAPSHOT" => view.snapshot.index);

    let mut leaders = views.iter().filter(|view| view.role == "leader");
    for view in leaders.clone().filter(|view| !view.followers.is_empty()) {
        out.push('\n');
        out += &columns!(for follower in &view.followers;
            "FOLLOWER" => follower.peer, "ROLE" => membership_label(view, &follower.peer), "STATE" => follower.state,
            "MATCHED" => follower.matched, "LAG" => follower.lag, "IN FLIGHT" => follower.inflight,
            "IDLE MS" => follower.silent_ms);
    }

    if views.iter().any(|view| !view.old_peers.is_empty()) {
        out += "\na membership change is in progress\n";
    }
    if leaders.next().is_none() {
        out += "\nonly the leader reports the followers: query its admin port, or run `diwan raft peers`\n";
    }
    out
}

fn membership_label(view: &RaftGroup, peer: &String) -> &'static str {
    if view.peers.contains(peer) {
        "voter"
    } else if view.learners.contains(peer) {
        "learner"
    } else {
        "joining or leaving"
    }
}

fn role_label(view: &RaftGroup) -> String {
    let role = if view.learners.contains(&view.node) {
        "learner"
    } else {
        &view.role
    };
    if view.silent {
        format!("{role}, quiescent")
    } else {
        role.to_owned()
    }
}

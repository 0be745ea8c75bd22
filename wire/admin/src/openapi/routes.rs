//! The routes of the admin API with their types.

use serde_json::Value;

use super::document::Api;
use super::workload_routes::{alerts, job, metrics, mq, observe, quota, saga, tx};
use crate::{Empty, Period, Revision};

pub(super) fn all(api: &mut Api) {
    node(api);
    config(api);
    users(api);
    registry(api);
    tx(api);
    saga(api);
    job(api);
    mq(api);
    quota(api);
    observe(api);
    metrics(api);
    alerts(api);
}

fn node(api: &mut Api) {
    use crate::{cluster::*, db::*, logs::*, node::*, overview::*, security::*};
    api.add("GET /", "Serve the console, or a list of routes as text")
        .returns_media("text/html")
        .returns_media("text/plain");
    api.add("GET /openapi.json", "Return this document")
        .returns::<Value>();
    api.add("GET /console.js", "Serve the console's script")
        .returns_media("text/javascript");
    api.add("GET /console.css", "Serve the console's style sheet")
        .returns_media("text/css");
    api.add(
        "GET /assets/{file}",
        "Serve a file that the console loads on demand",
    )
    .returns_media("text/javascript")
    .returns_media("text/css");
    api.add("GET /login", "Serve the login form")
        .returns_media("text/html");
    api.add(
        "POST /login",
        "Log in with the form fields `name` and `password`",
    );
    api.add("GET /login/oidc", "Redirect to the OpenID Connect provider");
    api.add(
        "GET /login/oidc/callback",
        "Complete an OpenID Connect login",
    );
    api.add("POST /logout", "End the session");
    api.add("GET /whoami", "Show the caller's name and role")
        .returns::<Identity>();
    api.add("POST /password", "Change the caller's password")
        .body::<ChangePassword>()
        .returns::<Empty>();
    api.add("GET /overview", "Show the current problems of all roles")
        .returns::<Overview>();
    api.add("GET /search", "Find objects of all roles by name or ID")
        .query::<SearchQuery>()
        .returns::<SearchResults>();
    api.add(
        "GET /nodes",
        "List the nodes with their versions and resources",
    )
    .list()
    .returns::<NodeList>();
    api.add("GET /settings", "List this node's effective settings")
        .list()
        .returns::<SettingList>();
    api.add(
        "GET /watch",
        "Stream the responses of other routes whenever they change",
    )
    .returns_media("text/event-stream");
    api.add("GET /livez", "Check that the node is alive")
        .returns_media("text/plain");
    api.add("GET /readyz", "Check that the node can serve requests")
        .returns_media("text/plain");
    api.add("GET /status", "Show the health of the node and its roles")
        .returns::<NodeStatus>();
    api.add("GET /metrics", "Return metrics in Prometheus' text format")
        .returns_media("text/plain");
    api.add("GET /audit", "List the changes made through this node")
        .query::<AuditQuery>()
        .query::<Period>()
        .list()
        .returns::<AuditLog>();
    api.add("GET /backup", "Stream a backup")
        .query::<BackupQuery>()
        .returns_media("application/octet-stream");
    api.add("GET /cluster", "Show the status of all nodes and groups")
        .returns::<ClusterStatus>();
    api.add("POST /cluster/{change}", "Change the members of all groups")
        .choices(&["add", "remove", "replace", "recover"])
        .query::<MembershipQuery>()
        .returns::<MembershipResult>();
    api.add("GET /clock", "Show the clocks of all nodes")
        .returns::<ClockStatus>();
    api.add("POST /clock/confirm", "Accept a jump of this node's clock")
        .returns::<ClockConfirmation>();
    api.add("POST /clock/repair", "Discard future times in the logs")
        .returns::<ClockRepair>();
    api.add("GET /raft", "List the Raft groups")
        .list()
        .returns::<RaftGroupList>();
    api.add("GET /raft/{group}", "Show a Raft group")
        .returns::<RaftGroup>();
    api.add(
        "GET /raft/{group}/peers",
        "List the members of a Raft group",
    )
    .query::<RaftPeersQuery>()
    .returns::<RaftResult>();
    api.add("POST /raft/{group}/{operation}", "Change a Raft group")
        .choices(&[
            "add-peer",
            "remove-peer",
            "change-peers",
            "reset-peers",
            "transfer-leader",
            "snapshot",
            "add-learners",
            "remove-learners",
            "reset-learners",
            "promote",
        ])
        .query::<RaftOperationQuery>()
        .returns::<RaftResult>();
    api.add(
        "GET /security/v1/ports",
        "List the open ports with their protection",
    )
    .list()
    .returns::<SecurityReport>();
    api.add("GET /log", "List the logs in an external log store")
        .list()
        .returns::<ExternalLogList>();
    api.add(
        "POST /log/{name}/snapshot",
        "Take a snapshot of an external log",
    )
    .returns::<SnapshotRequested>();
    api.add(
        "GET /meta/{key}",
        "Read a value of the cluster's key-value store",
    )
    .returns_media("application/octet-stream");
    api.add(
        "PUT /meta/{key}",
        "Write a value of the cluster's key-value store",
    )
    .returns::<StoreResult>();
    api.add("GET /db/v1/proxies", "List the database proxies")
        .list()
        .returns::<ProxyList>();
}

fn config(api: &mut Api) {
    use crate::{config::*, namespaces::*};
    api.add("GET /config/v1/items", "List configuration items")
        .query::<ItemQuery>()
        .list()
        .returns::<ConfigItemList>();
    api.add(
        "GET /config/v1/items/{namespace}/{group}/{data_id}",
        "Show an item with its content and history",
    )
    .returns::<ConfigItem>();
    api.add(
        "PUT /config/v1/items/{namespace}/{group}/{data_id}",
        "Publish a release",
    )
    .body::<PublishRequest>()
    .returns::<Revision>();
    api.add(
        "DELETE /config/v1/items/{namespace}/{group}/{data_id}",
        "Delete an item",
    )
    .returns::<Revision>();
    api.add(
        "POST /config/v1/items/{namespace}/{group}/{data_id}/{action}",
        "Roll back an item or change a gray release",
    )
    .choices(&["rollback", "rollout", "promote", "halt"])
    .body::<ReleaseAction>()
    .returns::<Revision>();
    api.add(
        "GET /config/v1/items/{namespace}/{group}/{data_id}/watchers",
        "List the clients that watch an item",
    )
    .query::<WatcherQuery>()
    .list()
    .returns::<WatcherList>();
    api.add(
        "GET /config/v1/items/{namespace}/{group}/{data_id}/releases",
        "List the releases of an item",
    )
    .list()
    .returns::<ReleaseList>();
    api.add(
        "GET /config/v1/items/{namespace}/{group}/{data_id}/releases/{number}",
        "Show a release with its content",
    )
    .returns::<Release>();
    api.add(
        "POST /config/v1/check",
        "Check the syntax of content without publishing it",
    )
    .body::<CheckSyntax>()
    .returns::<SyntaxCheck>();
    api.add(
        "GET /config/v1/listeners",
        "List the items that the clients at an address watch",
    )
    .query::<ListenerQuery>()
    .list()
    .returns::<ListenedList>();
    api.add("GET /config/v1/namespaces", "List namespaces")
        .sorted_list()
        .returns::<NamespaceList>();
    api.add(
        "PUT /config/v1/namespaces/{namespace}",
        "Create or rename a namespace",
    )
    .body::<PutNamespace>()
    .returns::<Revision>();
    api.add(
        "DELETE /config/v1/namespaces/{namespace}",
        "Delete an empty namespace",
    )
    .returns::<Revision>();
    api.add(
        "POST /config/v1/namespaces/{namespace}/clone",
        "Copy items into a namespace",
    )
    .query::<TransferQuery>()
    .body::<CloneItems>()
    .returns::<TransferReport>();
    api.add(
        "POST /config/v1/namespaces/{namespace}/import",
        "Import a zip file in Nacos' format",
    )
    .query::<TransferQuery>()
    .body_media("application/zip")
    .returns::<TransferReport>();
    api.add(
        "GET /config/v1/namespaces/{namespace}/export",
        "Export items as a zip file in Nacos' format",
    )
    .query::<ExportQuery>()
    .returns_media("application/zip");
}

fn users(api: &mut Api) {
    use crate::users::*;
    api.add("GET /config/v1/users", "List users and access keys")
        .list()
        .returns::<UserList>();
    api.add("GET /config/v1/grants", "List the grants of all users")
        .sorted_list()
        .returns::<crate::Rows<UserGrant>>();
    api.add("GET /access-keys", "List the access keys of all roles")
        .sorted_list()
        .returns::<crate::Rows<AccessKey>>();
    api.add("PUT /config/v1/users/{name}", "Create or change a user")
        .body::<PutUser>()
        .returns::<Revision>();
    api.add("DELETE /config/v1/users/{name}", "Delete a user")
        .returns::<Revision>();
    api.add(
        "PUT /config/v1/users/{name}/grants/{namespace}/{group}",
        "Grant access",
    )
    .body::<PutGrant>()
    .returns::<Revision>();
    api.add(
        "DELETE /config/v1/users/{name}/grants/{namespace}/{group}",
        "Revoke a grant",
    )
    .returns::<Revision>();
    api.add(
        "PUT /config/v1/access-keys/{application}",
        "Create an Apollo access key",
    )
    .body::<PutAccessKey>()
    .returns::<NewSecret>();
    api.add(
        "DELETE /config/v1/access-keys/{application}",
        "Delete an Apollo access key",
    )
    .returns::<Revision>();
    api.add(
        "PUT /config/v1/message-keys/{name}",
        "Create an access key of the queue",
    )
    .body::<PutMessageKey>()
    .returns::<NewSecret>();
    api.add(
        "DELETE /config/v1/message-keys/{name}",
        "Delete an access key of the queue",
    )
    .returns::<Revision>();
}

fn registry(api: &mut Api) {
    use crate::{catalog::*, proxies::*, registry::*};
    api.add(
        "GET /registry/v1/proxies",
        "List the managed network proxies",
    )
    .query::<ProxyQuery>()
    .list()
    .returns::<ProxyStatusList>();
    api.add(
        "GET /registry/v1/catalog",
        "List services by namespace and group",
    )
    .query::<CatalogQuery>()
    .list()
    .returns::<Catalog>();
    api.add(
        "GET /registry/v1/endpoints",
        "List the instances of a service with their weights and health",
    )
    .query::<ServiceQuery>()
    .list()
    .returns::<EndpointList>();
    api.add("PUT /registry/v1/endpoints", "Edit an instance")
        .query::<ServiceQuery>()
        .query::<EndpointQuery>()
        .body::<EditEndpoint>()
        .returns::<Empty>();
    api.add(
        "POST /registry/v1/call",
        "Call a method of a registered SOFARPC service",
    )
    .query::<ServiceQuery>()
    .query::<CallQuery>()
    .body::<CallMethod>()
    .returns::<CallResult>();
    api.add("GET /registry/v1/services", "List services")
        .query::<ServicesQuery>()
        .list()
        .returns::<ServiceList>();
    api.add(
        "GET /registry/v1/instances",
        "List the instances of a service",
    )
    .query::<ServiceQuery>()
    .list()
    .returns::<InstanceList>();
    api.add(
        "GET /registry/v1/subscribers",
        "List the subscribers of a service",
    )
    .query::<ServiceQuery>()
    .list()
    .returns::<NodeLists<SubscriberView>>();
    api.add(
        "GET /registry/v1/push-history",
        "List the recent pushes of a service",
    )
    .query::<ServiceQuery>()
    .list()
    .returns::<NodeLists<PushView>>();
    api.add("GET /registry/v1/nodes", "Show the status of all nodes")
        .returns::<RegistryNodes>();
    api.add(
        "GET /registry/v1/diff",
        "Compare the instances of two nodes",
    )
    .query::<DiffQuery>()
    .list()
    .returns::<DifferenceList>();
    api.add("GET /registry/v1/switch", "Show whether pushes are enabled")
        .returns::<PushSwitch>();
    api.add("POST /registry/v1/switch", "Stop or resume all pushes")
        .query::<SwitchQuery>()
        .returns::<PushSwitch>();
    api.add(
        "GET /registry/v1/offline",
        "List the clients that were taken offline",
    )
    .list()
    .returns::<OfflineList>();
    api.add(
        "POST /registry/v1/offline",
        "Take the instances of a client out of service",
    )
    .query::<ClientQuery>()
    .returns::<OfflineList>();
    api.add(
        "POST /registry/v1/online",
        "Put the instances of a client back in service",
    )
    .query::<ClientQuery>()
    .returns::<OfflineList>();
    api.add(
        "GET /registry/v1/guard",
        "List the services with retained instances",
    )
    .list()
    .returns::<NodeLists<ServiceView>>();
    api.add(
        "POST /registry/v1/guard/release",
        "Release the retained instances of a service",
    )
    .query::<ServiceQuery>()
    .returns::<GuardRelease>();
    api.add("GET /registry/v1/keys", "List access keys")
        .list()
        .returns::<RegistryKeyList>();
    api.add(
        "POST /registry/v1/keys",
        "Add an access key or change its secret",
    )
    .body::<AddKey>()
    .returns::<KeyAdded>();
    api.add("DELETE /registry/v1/keys", "Remove an access key")
        .query::<KeyQuery>()
        .returns::<KeyRemoved>();
}

//! The routes of the service registry.

#[cfg(test)]
use crate::{Empty, VersionQuery, catalog::*, proxies::*, registry::*};

routes! {
    LIST_PROXIES: Get "/registry/v1/proxies", ReadSome(Namespaces),
        "List the managed network proxies",
        [.query::<ProxyQuery>().list().returns::<ProxyStatusList>()];

    LIST_CATALOG_SERVICES: Get "/registry/v1/catalog", ReadSome(Namespaces),
        "List services by namespace and group",
        [.query::<CatalogQuery>().list().returns::<Catalog>()];

    LIST_ENDPOINTS: Get "/registry/v1/endpoints", ReadSome(Namespaces),
        "List the instances of a service with their weights and health",
        [.query::<ServiceQuery>().list().returns::<EndpointList>()];

    EDIT_ENDPOINT: Put "/registry/v1/endpoints", Write(Namespaces),
        "Edit an instance",
        [
            .query::<ServiceQuery>()
            .query::<EndpointQuery>()
            .query::<VersionQuery>()
            .body::<EditEndpoint>()
            .returns::<Empty>()
        ];

    GET_PROTECTION: Get "/registry/v1/protection", ReadSome(Namespaces),
        "Show the protection threshold and the health checks of a service",
        [.query::<ServiceQuery>().returns::<ServiceProtection>()];

    PUT_PROTECTION: Put "/registry/v1/protection", Write(Namespaces),
        "Change the protection threshold of a service",
        [
            .query::<ServiceQuery>()
            .query::<VersionQuery>()
            .body::<PutProtection>()
            .returns::<Empty>()
        ];

    PUT_HEALTH_CHECK: Put "/registry/v1/health-check", Write(Namespaces),
        "Change the health check of a cluster",
        [
            .query::<ServiceQuery>()
            .query::<VersionQuery>()
            .body::<PutHealthCheck>()
            .returns::<Empty>()
        ];

    CALL_SERVICE_METHOD: Post "/registry/v1/call", Operator,
        "Call a method of a registered SOFARPC service",
        [
            .query::<ServiceQuery>()
            .query::<CallQuery>()
            .body::<CallMethod>()
            .returns::<CallResult>()
        ];

    LIST_SERVICES: Get "/registry/v1/services", ReadSome(Namespaces),
        "List services",
        [.query::<ServicesQuery>().list().returns::<ServiceList>()];

    LIST_INSTANCES: Get "/registry/v1/instances", ReadSome(Namespaces),
        "List the instances of a service",
        [.query::<ServiceQuery>().list().returns::<InstanceList>()];

    LIST_SUBSCRIBERS: Get "/registry/v1/subscribers", ReadSome(Namespaces),
        "List the subscribers of a service",
        [.query::<ServiceQuery>().list().returns::<NodeLists<SubscriberView>>()];

    LIST_PUSH_HISTORY: Get "/registry/v1/push-history", ReadSome(Namespaces),
        "List the recent pushes of a service",
        [.query::<ServiceQuery>().list().returns::<NodeLists<PushView>>()];

    LIST_NODES: Get "/registry/v1/nodes", Viewer,
        "Show the status of all nodes",
        [.returns::<RegistryNodes>()];

    DIFF_NODES: Get "/registry/v1/diff", Viewer,
        "Compare the instances of two nodes",
        [.query::<DiffQuery>().list().returns::<DifferenceList>()];

    GET_PUSH_SWITCH: Get "/registry/v1/switch", Viewer,
        "Show whether pushes are enabled",
        [.returns::<PushSwitch>()];

    SET_PUSH_SWITCH: Post "/registry/v1/switch", Operator,
        "Stop or resume all pushes",
        [.query::<SwitchQuery>().returns::<PushSwitch>()];

    LIST_OFFLINE_CLIENTS: Get "/registry/v1/offline", Viewer,
        "List the clients that were taken offline",
        [.list().returns::<OfflineList>()];

    SET_CLIENT_OFFLINE: Post "/registry/v1/offline", Operator,
        "Take the instances of a client out of service",
        [.query::<ClientQuery>().returns::<OfflineList>()];

    SET_CLIENT_ONLINE: Post "/registry/v1/online", Operator,
        "Put the instances of a client back in service",
        [.query::<ClientQuery>().returns::<OfflineList>()];

    LIST_GUARDED_SERVICES: Get "/registry/v1/guard", Viewer,
        "List the services with retained instances",
        [.list().returns::<NodeLists<ServiceView>>()];

    RELEASE_GUARDED_INSTANCES: Post "/registry/v1/guard/release", Operator,
        "Release the retained instances of a service",
        [.query::<ServiceQuery>().returns::<GuardRelease>()];

    LIST_ACCESS_KEYS: Get "/registry/v1/keys", Viewer,
        "List access keys",
        [.list().returns::<RegistryKeyList>()];

    ADD_ACCESS_KEY: Post "/registry/v1/keys", Admin,
        "Add an access key or change its secret",
        [.query::<VersionQuery>().body::<AddKey>().returns::<KeyAdded>()];

    REMOVE_ACCESS_KEY: Delete "/registry/v1/keys", Admin,
        "Remove an access key",
        [.query::<KeyQuery>().returns::<KeyRemoved>()];
}

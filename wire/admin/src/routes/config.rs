//! The routes of configurations and their namespaces.

#[cfg(test)]
use crate::{Revision, config::*, namespaces::*};

routes! {
    LIST_ITEMS: Get "/config/v1/items", AnyRole,
        "List configuration items",
        [.query::<ItemQuery>().list().returns::<ConfigItemList>()];

    READ_ITEM: Get "/config/v1/items/{namespace}/{group}/{data_id}", NamespaceViewer,
        "Show an item with its content and history",
        [.returns::<ConfigItem>()];

    PUBLISH_ITEM: Put "/config/v1/items/{namespace}/{group}/{data_id}", Operator,
        "Publish a release",
        [.body::<PublishRequest>().returns::<PublishResponse>()];

    REMOVE_ITEM: Delete "/config/v1/items/{namespace}/{group}/{data_id}", Operator,
        "Delete an item",
        [.returns::<Revision>()];

    RUN_RELEASE_ACTION: Post "/config/v1/items/{namespace}/{group}/{data_id}/{action}", Operator,
        "Roll back an item or change a gray release",
        [
            .choices(&["rollback", "rollout", "promote", "halt"])
            .body::<ReleaseAction>()
            .returns::<Revision>()
        ];

    LIST_ITEM_WATCHERS:
        Get "/config/v1/items/{namespace}/{group}/{data_id}/watchers", NamespaceViewer,
        "List the clients that watch an item",
        [.query::<WatcherQuery>().list().returns::<WatcherList>()];

    LIST_RELEASES: Get "/config/v1/items/{namespace}/{group}/{data_id}/releases", NamespaceViewer,
        "List the releases of an item",
        [.list().returns::<ReleaseList>()];

    READ_RELEASE:
        Get "/config/v1/items/{namespace}/{group}/{data_id}/releases/{number}", NamespaceViewer,
        "Show a release with its content",
        [.returns::<Release>()];

    CHECK_SYNTAX: Post "/config/v1/check", Operator,
        "Check the syntax of content without publishing it",
        [.body::<CheckSyntax>().returns::<SyntaxCheck>()];

    LIST_CLIENT_LISTENERS: Get "/config/v1/listeners", AnyRole,
        "List the items that the clients at an address watch",
        [.query::<ListenerQuery>().list().returns::<ListenedList>()];

    LIST_NAMESPACES: Get "/config/v1/namespaces", AnyRole,
        "List namespaces",
        [.sorted_list().returns::<NamespaceList>()];

    PUT_NAMESPACE: Put "/config/v1/namespaces/{namespace}", Operator,
        "Create or rename a namespace",
        [.body::<PutNamespace>().returns::<Revision>()];

    REMOVE_NAMESPACE: Delete "/config/v1/namespaces/{namespace}", Operator,
        "Delete an empty namespace",
        [.returns::<Revision>()];

    CLONE_ITEMS: Post "/config/v1/namespaces/{namespace}/clone", Operator,
        "Copy items into a namespace",
        [.query::<TransferQuery>().body::<CloneItems>().returns::<TransferReport>()];

    IMPORT_ITEMS: Post "/config/v1/namespaces/{namespace}/import", Operator,
        "Import a zip file in Nacos' format",
        [.query::<TransferQuery>().body_media("application/zip").returns::<TransferReport>()];

    IMPORT_CONFIGS: Post "/config/v1/import/items", Operator,
        "Import namespaces, and items with their history",
        [.query::<ConfigImportQuery>().body::<ConfigImport>().returns::<ConfigImportReport>()];

    IMPORT_ACCOUNTS: Post "/config/v1/import/accounts", Admin,
        "Import the users, roles and permissions of Nacos",
        [.query::<ConfigImportQuery>().body::<AccountImport>().returns::<AccountImportReport>()];

    EXPORT_ITEMS: Get "/config/v1/namespaces/{namespace}/export", NamespaceViewer,
        "Export items as a zip file in Nacos' format",
        [.query::<ExportQuery>().returns_media("application/zip")];
}

//! The routes of configurations, their namespaces and secrets, and of MCP servers and agents.

#[cfg(test)]
use crate::{
    Revision, Rows, VersionQuery, ai::*, config::*, namespaces::*, proposals::*, secrets::*,
};

routes! {
    LIST_ITEMS: Get "/config/v1/items", ReadSome(Namespaces),
        "List configuration items",
        [.query::<ItemQuery>().list().returns::<ConfigItemList>()];

    READ_ITEM: Get "/config/v1/items/{namespace}/{group}/{data_id}", Read(Namespaces),
        "Show an item with its content and history",
        [.returns::<ConfigItem>()];

    PUBLISH_ITEM: Put "/config/v1/items/{namespace}/{group}/{data_id}", Write(Namespaces),
        "Publish a release",
        [
            .query::<VersionQuery>()
            .query::<ProposeQuery>()
            .body::<PublishRequest>()
            .returns::<PublishResponse>()
        ];

    REMOVE_ITEM: Delete "/config/v1/items/{namespace}/{group}/{data_id}", Write(Namespaces),
        "Delete an item",
        [.query::<VersionQuery>().query::<ProposeQuery>().returns::<Revision>()];

    RUN_RELEASE_ACTION: Post "/config/v1/items/{namespace}/{group}/{data_id}/{action}", Write(Namespaces),
        "Roll back an item or change a gray release",
        [
            .choices(&["rollback", "rollout", "promote", "halt"])
            .query::<VersionQuery>()
            .query::<ProposeQuery>()
            .body::<ReleaseAction>()
            .returns::<Revision>()
        ];

    LIST_ITEM_WATCHERS:
        Get "/config/v1/items/{namespace}/{group}/{data_id}/watchers", Read(Namespaces),
        "List the clients that watch an item",
        [.query::<WatcherQuery>().list().returns::<WatcherList>()];

    LIST_RELEASES: Get "/config/v1/items/{namespace}/{group}/{data_id}/releases", Read(Namespaces),
        "List the releases of an item",
        [.list().returns::<ReleaseList>()];

    READ_RELEASE:
        Get "/config/v1/items/{namespace}/{group}/{data_id}/releases/{number}", Read(Namespaces),
        "Show a release with its content",
        [.returns::<Release>()];

    CHECK_SYNTAX: Post "/config/v1/check", WriteSome(Namespaces),
        "Check the syntax of content without publishing it",
        [.body::<CheckSyntax>().returns::<SyntaxCheck>()];

    LIST_CLIENT_LISTENERS: Get "/config/v1/listeners", ReadSome(Namespaces),
        "List the items that the clients at an address watch",
        [.query::<ListenerQuery>().list().returns::<ListenedList>()];

    LIST_NAMESPACES: Get "/config/v1/namespaces", ReadSome(Namespaces),
        "List namespaces",
        [.sorted_list().returns::<NamespaceList>()];

    PUT_NAMESPACE: Put "/config/v1/namespaces/{namespace}", Write(Namespaces),
        "Create or rename a namespace",
        [
            .query::<VersionQuery>()
            .query::<ProposeQuery>()
            .body::<PutNamespace>()
            .returns::<Revision>()
        ];

    REMOVE_NAMESPACE: Delete "/config/v1/namespaces/{namespace}", Write(Namespaces),
        "Delete an empty namespace",
        [.query::<VersionQuery>().query::<ProposeQuery>().returns::<Revision>()];

    PROTECT_NAMESPACE: Put "/config/v1/namespaces/{namespace}/protection", Admin,
        "Require a second user's approval for each change in a namespace",
        [.returns::<Revision>()];

    UNPROTECT_NAMESPACE: Delete "/config/v1/namespaces/{namespace}/protection", Admin,
        "Stop requiring approvals in a namespace",
        [.returns::<Revision>()];

    LIST_PROPOSALS: Get "/config/v1/proposals", ReadSome(Namespaces),
        "List proposed changes, the newest first",
        [.query::<ProposalQuery>().list().returns::<Rows<Proposal>>()];

    CREATE_PROPOSAL: Post "/config/v1/proposals", WriteSome(Namespaces),
        "Propose changes of several items, which are approved together",
        [.body::<NewProposal>().returns::<Revision>()];

    COMMENT_ON_PROPOSAL: Post "/config/v1/proposals/{id}/comments", Decide,
        "Add a comment to an undecided proposal",
        [.body::<NewComment>().returns::<Revision>()];

    READ_PROPOSAL: Get "/config/v1/proposals/{id}", Read(Namespaces),
        "Show a proposed change with its differences",
        [.returns::<Proposal>()];

    DECIDE_PROPOSAL: Post "/config/v1/proposals/{id}/{decision}", Decide,
        "Approve a proposed change and make it, or reject it",
        [.choices(&["approve", "reject"]).body::<NewComment>().returns::<Revision>()];

    ENABLE_SECRETS: Put "/config/v1/namespaces/{namespace}/secrets", Admin,
        "Replace the placeholders of secrets in a namespace",
        [.returns::<Revision>()];

    DISABLE_SECRETS: Delete "/config/v1/namespaces/{namespace}/secrets", Admin,
        "Stop replacing placeholders in a namespace that has none left",
        [.returns::<Revision>()];

    LIST_SECRETS: Get "/config/v1/secrets", ReadSome(Namespaces),
        "List secrets without their values",
        [.query::<SecretQuery>().list().returns::<Rows<Secret>>()];

    PUT_SECRET: Put "/config/v1/secrets/{namespace}/{name}", Admin,
        "Create or change a secret",
        [.body::<PutSecret>().returns::<Revision>()];

    REMOVE_SECRET: Delete "/config/v1/secrets/{namespace}/{name}", Admin,
        "Delete a secret that no item uses",
        [.returns::<Revision>()];

    ROTATE_SECRET_KEY: Post "/config/v1/secrets/rotate", Admin,
        "Encrypt all secrets with the first key of the key file",
        [.returns::<KeyRotation>()];

    LIST_AI_SERVICES: Get "/config/v1/ai-services", ReadSome(Namespaces),
        "List MCP servers and agents",
        [.query::<AiServiceQuery>().list().returns::<Rows<AiService>>()];

    READ_AI_SERVICE: Get "/config/v1/ai-services/{namespace}/{kind}/{name}", Read(Namespaces),
        "Show a version of an MCP server or an agent; the kind is mcp or agent",
        [.query::<AiVersionQuery>().returns::<AiService>()];

    REMOVE_AI_SERVICE: Delete "/config/v1/ai-services/{namespace}/{kind}/{name}", Write(Namespaces),
        "Delete an MCP server or an agent, or one of its versions",
        [.query::<AiVersionQuery>().query::<ProposeQuery>().returns::<Revision>()];

    CLONE_ITEMS: Post "/config/v1/namespaces/{namespace}/clone", Write(Namespaces),
        "Copy items into a namespace",
        [
            .query::<TransferQuery>()
            .query::<ProposeQuery>()
            .body::<CloneItems>()
            .returns::<TransferReport>()
        ];

    IMPORT_ITEMS: Post "/config/v1/namespaces/{namespace}/import", Write(Namespaces),
        "Import a zip file in Nacos' format",
        [
            .query::<TransferQuery>()
            .query::<ProposeQuery>()
            .body_media("application/zip")
            .returns::<TransferReport>()
        ];

    IMPORT_CONFIGS: Post "/config/v1/import/items", WriteSome(Namespaces),
        "Import namespaces, and items with their history",
        [
            .query::<ConfigImportQuery>()
            .query::<ProposeQuery>()
            .body::<ConfigImport>()
            .returns::<ConfigImportReport>()
        ];

    IMPORT_ACCOUNTS: Post "/config/v1/import/accounts", Admin,
        "Import the users, roles and permissions of Nacos",
        [.query::<ConfigImportQuery>().body::<AccountImport>().returns::<AccountImportReport>()];

    EXPORT_ITEMS: Get "/config/v1/namespaces/{namespace}/export", Read(Namespaces),
        "Export items as a zip file in Nacos' format",
        [.query::<ExportQuery>().returns_media("application/zip")];
}

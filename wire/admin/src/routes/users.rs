//! The routes of users, grants and access keys.

#[cfg(test)]
use crate::{Revision, VersionQuery, users::*};

routes! {
    LIST_USERS: Get "/config/v1/users", Admin,
        "List users and access keys",
        [.list().returns::<UserList>()];

    LIST_GRANTS: Get "/config/v1/grants", Admin,
        "List the grants of all users and single sign-on groups",
        [.sorted_list().query::<GrantQuery>().returns::<crate::Rows<UserGrant>>()];

    LIST_ACCESS_KEYS: Get "/access-keys", Admin,
        "List the access keys of all roles",
        [.sorted_list().returns::<crate::Rows<AccessKey>>()];

    PUT_USER: Put "/config/v1/users/{name}", Admin,
        "Create or change a user",
        [.query::<VersionQuery>().body::<PutUser>().returns::<Revision>()];

    REMOVE_USER: Delete "/config/v1/users/{name}", Admin,
        "Delete a user",
        [.returns::<Revision>()];

    PUT_GRANT: Put "/config/v1/users/{name}/grants/{namespace}/{group}", Admin,
        "Grant access",
        [.query::<VersionQuery>().body::<PutGrant>().returns::<Revision>()];

    REVOKE_GRANT: Delete "/config/v1/users/{name}/grants/{namespace}/{group}", Admin,
        "Revoke a grant",
        [.returns::<Revision>()];

    PUT_SSO_GRANT: Put "/config/v1/sso-groups/{name}/grants/{namespace}/{group}", Admin,
        "Grant access to the members of a single sign-on group",
        [.query::<VersionQuery>().body::<PutGrant>().returns::<Revision>()];

    REVOKE_SSO_GRANT: Delete "/config/v1/sso-groups/{name}/grants/{namespace}/{group}", Admin,
        "Revoke a grant of a single sign-on group",
        [.returns::<Revision>()];

    ADD_ACCESS_KEY: Put "/config/v1/access-keys/{application}", Admin,
        "Create an Apollo access key",
        [.query::<VersionQuery>().body::<PutAccessKey>().returns::<NewSecret>()];

    REMOVE_ACCESS_KEY: Delete "/config/v1/access-keys/{application}", Admin,
        "Delete an Apollo access key",
        [.returns::<Revision>()];

    ADD_MESSAGE_KEY: Put "/config/v1/message-keys/{name}", Admin,
        "Create an access key of the queue",
        [.query::<VersionQuery>().body::<PutMessageKey>().returns::<NewSecret>()];

    REMOVE_MESSAGE_KEY: Delete "/config/v1/message-keys/{name}", Admin,
        "Delete an access key of the queue",
        [.returns::<Revision>()];
}

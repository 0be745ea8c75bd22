//! `diwan config users` and `diwan config access-key`.

use std::error::Error;

use clap::Subcommand;
use diwan_admin::users::{NewSecret, PutGrant, PutUser, User, UserList};

use crate::commands::user::password;
use crate::operator::{Api, columns};

#[derive(Subcommand)]
pub(super) enum UserCommand {
    /// List who can log in, and what they may do
    List,
    /// Let somebody log in; the password is read from standard input
    Add {
        name: String,
        /// May do everything
        #[arg(long)]
        superuser: bool,
    },
    /// Take a user away; whoever has logged in as such is out at once
    Rm { name: String },
    /// Let a user read a namespace and a group
    Grant {
        name: String,
        /// NAMESPACE/GROUP; `*` for any, such as `public/*`
        of: String,
        /// And change what is there
        #[arg(long)]
        write: bool,
    },
    /// Take that back
    Revoke {
        name: String,
        /// NAMESPACE/GROUP, as it was granted
        of: String,
    },
}

#[derive(Subcommand)]
pub(super) enum KeyCommand {
    /// From now on an application of Apollo's has to sign what it asks; prints its new key
    Add { application: String },
    /// No more
    Rm { application: String },
}

impl UserCommand {
    pub(super) fn run(&self, api: Api<'_>) -> Result<(), Box<dyn Error>> {
        let request = match self {
            Self::List => {
                return api.get(&["users"]).print(|list: UserList| {
                    columns!(for user in list.users; "user" => user.name, "may" => rights(&user))
                });
            }
            Self::Add { name, superuser } => api.put(&["users", name]).json(&PutUser {
                password: Some(password()?),
                admin: *superuser,
                ..PutUser::default()
            }),
            Self::Rm { name } => api.delete(&["users", name]),
            Self::Grant { name, of, write } => {
                api.put(&grant(name, of)?).json(&PutGrant { write: *write })
            }
            Self::Revoke { name, of } => api.delete(&grant(name, of)?),
        };
        request.confirm("done")
    }
}

/// Returns the path of a user's grant.
fn grant<'a>(name: &'a str, of: &'a str) -> Result<[&'a str; 5], Box<dyn Error>> {
    let invalid = "NAMESPACE/GROUP, such as public/*";
    let (namespace, group) = of.split_once('/').ok_or(invalid)?;
    Ok(["users", name, "grants", namespace, group])
}

fn rights(user: &User) -> String {
    if user.admin {
        return "everything".to_owned();
    }
    let grants = user.grants.iter().map(|grant| {
        let public = if grant.namespace.is_empty() {
            "public"
        } else {
            ""
        };
        let writes = if grant.writes { " (write)" } else { "" };
        format!("{public}{}/{}{writes}", grant.namespace, grant.group)
    });
    grants.collect::<Vec<_>>().join(", ")
}

impl KeyCommand {
    pub(super) fn run(&self, api: Api<'_>) -> Result<(), Box<dyn Error>> {
        match self {
            Self::Add { application } => {
                let request = api.put(&["access-keys", application]);
                request.print(|key: NewSecret| key.secret + "\n")
            }
            Self::Rm { application } => api.delete(&["access-keys", application]).confirm("done"),
        }
    }
}

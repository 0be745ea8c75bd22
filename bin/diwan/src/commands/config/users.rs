//! `diwan config users` and `diwan config access-key`: who may read and change configurations.

use clap::Subcommand;
use hyper::Method;
use serde_json::{Value, json};

use crate::commands::user::password;
use crate::operator::{cell, encoded, list};
use crate::table::table;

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

type Request = (Method, String, Option<Value>);

impl UserCommand {
    pub(super) fn request(&self) -> Result<Request, Box<dyn std::error::Error>> {
        let path = |name: &str| format!("users/{}", encoded(name));
        let grant = |name: &str, of: &str| {
            let (namespace, group) = of
                .split_once('/')
                .ok_or("NAMESPACE/GROUP, such as public/*")?;
            let (namespace, group) = (encoded(namespace), encoded(group));
            Ok::<_, String>(format!("{}/grants/{namespace}/{group}", path(name)))
        };
        Ok(match self {
            Self::List => (Method::GET, "users".to_owned(), None),
            Self::Add { name, superuser } => {
                let user = json!({ "password": password()?, "admin": superuser });
                (Method::PUT, path(name), Some(user))
            }
            Self::Rm { name } => (Method::DELETE, path(name), None),
            Self::Grant { name, of, write } => (
                Method::PUT,
                grant(name, of)?,
                Some(json!({ "write": write })),
            ),
            Self::Revoke { name, of } => (Method::DELETE, grant(name, of)?, None),
        })
    }

    pub(super) fn text(&self, answer: &Value) -> String {
        if !matches!(self, Self::List) {
            return "done\n".to_owned();
        }
        let rows = list(&answer["users"]).iter().map(|user| {
            let grants = list(&user["grants"]).iter().map(|grant| {
                let namespace = match &*cell(&grant["namespace"]) {
                    "" => "public".to_owned(),
                    namespace => namespace.to_owned(),
                };
                let writes = if grant["writes"] == true {
                    " (write)"
                } else {
                    ""
                };
                format!("{namespace}/{}{writes}", cell(&grant["group"]))
            });
            let may = match user["admin"] == true {
                true => "everything".to_owned(),
                false => grants.collect::<Vec<_>>().join(", "),
            };
            vec![cell(&user["name"]), may]
        });
        table(&["user", "may"], &rows.collect::<Vec<_>>())
    }
}

impl KeyCommand {
    pub(super) fn request(&self) -> Request {
        let (method, application) = match self {
            Self::Add { application } => (Method::PUT, application),
            Self::Rm { application } => (Method::DELETE, application),
        };
        (
            method,
            format!("access-keys/{}", encoded(application)),
            None,
        )
    }

    pub(super) fn text(answer: &Value) -> String {
        match &answer["secret"] {
            Value::Null => "done\n".to_owned(),
            secret => format!("{}\n", cell(secret)),
        }
    }
}

//! Sends requests to the admin API and prints the responses as text or JSON.

use std::time::Duration;

use diwan_core_http::Method;
use diwan_core_terminal::print_text;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::Result;
use crate::options::Node;

/// One area of a node's admin API, such as `/job/v1`.
#[derive(Clone, Copy)]
pub(crate) struct Api<'a> {
    pub(crate) node: &'a Node,
    prefix: &'static str,
    timeout: Duration,
}

impl Node {
    /// Returns the routes below `prefix`.
    pub(crate) fn api(&self, prefix: &'static str) -> Api<'_> {
        Api {
            node: self,
            prefix,
            timeout: Duration::from_millis(self.request_timeout),
        }
    }
}

macro_rules! methods {
    ($($name:ident $method:ident),*) => {$(
        pub(crate) fn $name(self, segments: &[&str]) -> Request<'a> {
            let inner = diwan_app_admin_client::Request::new(Method::$method, self.prefix, segments);
            Request { api: self, inner, edit: None }
        }
    )*};
}

impl<'a> Api<'a> {
    methods!(get GET, put PUT, post POST, delete DELETE);
}

type Edit<'a> = Box<dyn FnOnce(&mut Value) + 'a>;

#[must_use]
pub(crate) struct Request<'a> {
    api: Api<'a>,
    inner: diwan_app_admin_client::Request,
    edit: Option<Edit<'a>>,
}

impl<'a> Request<'a> {
    pub(crate) fn query(mut self, parameters: &impl Serialize) -> Self {
        self.inner = self.inner.query(parameters);
        self
    }

    pub(crate) fn json(self, body: &impl Serialize) -> Self {
        self.body(serde_json::to_value(body).unwrap_or_default().to_string())
    }

    pub(crate) fn body(mut self, body: String) -> Self {
        self.inner = self.inner.body(body);
        self
    }

    /// Keeps up to `limit` entries of the response's list `key`. It applies the filters that the
    /// node lacks, so the request must ask for the whole list.
    pub(crate) fn select(
        mut self,
        key: &'static str,
        limit: Option<usize>,
        keep: impl FnMut(&Value) -> bool + 'a,
    ) -> Self {
        self.edit = Some(Box::new(move |response| {
            if let Some(Value::Array(entries)) = response.get_mut(key) {
                entries.retain(keep);
                let total = entries.len();
                entries.truncate(limit.unwrap_or(total));
                response["more"] = (entries.len() < total).into();
                response["total"] = total.into();
            }
        }));
        self
    }

    fn send(self) -> Result<Value> {
        // A command that polls prints the same note only once.
        static LAST_NOTE: Mutex<Option<String>> = Mutex::new(None);
        let fetch = self.inner.fetch(&self.api.node.admin, self.api.timeout);
        let mut reply = crate::block_on(fetch)??;

        if let Some(reason) = reply.stale {
            let mut last_note = LAST_NOTE.lock();
            if last_note.replace(reason.clone()).as_ref() != Some(&reason) {
                eprintln!("note: {reason}");
            }
        }

        self.edit.into_iter().for_each(|edit| edit(&mut reply.body));
        Ok(reply.body)
    }

    /// Returns the response without printing it.
    pub(crate) fn fetch<T: DeserializeOwned>(self) -> Result<T> {
        decode_response(self.send()?)
    }

    /// Like [`Self::fetch`], but returns `None` if the object does not exist.
    pub(crate) fn fetch_if_exists<T: DeserializeOwned>(self) -> Result<Option<T>> {
        use diwan_app_admin_client::Error::Rejected;
        self.fetch()
            .map(Some)
            .or_else(|error| match error.downcast_ref() {
                Some(Rejected(_, api_error))
                    if api_error.code == diwan_wire_admin::ErrorCode::NotFound =>
                {
                    Ok(None)
                }
                _ => Err(error),
            })
    }

    /// Prints the response, as `text` formats it or as JSON, and returns it.
    pub(crate) fn print_and_return<T: DeserializeOwned>(
        self,
        text: impl FnOnce(&T) -> String,
    ) -> Result<T> {
        let node = self.api.node;
        let response = self.send()?;
        let typed = decode_response(response.clone())?;
        node.print(&response, || text(&typed));
        Ok(typed)
    }

    /// Prints the response, as `text` formats it or as JSON.
    pub(crate) fn print<T: DeserializeOwned>(self, text: impl FnOnce(T) -> String) -> Result {
        let node = self.api.node;
        let response = self.send()?;
        let note = truncation_note(&response);
        if node.json {
            println!("{response:#}");
        } else {
            print_text(&text(decode_response(response)?));
        }
        note.into_iter().for_each(|note| eprintln!("{note}"));
        Ok(())
    }

    /// Prints a line that names what was changed, or the response as JSON.
    pub(crate) fn print_confirmation(self, line: String) -> Result {
        self.print(|_: Value| line + "\n")
    }
}

impl Node {
    /// Prints `json` if `--json` is set, and otherwise the result of `text`.
    pub(crate) fn print(&self, json: &Value, text: impl FnOnce() -> String) {
        if self.json {
            println!("{json:#}");
        } else {
            print_text(&text());
        }
    }
}

fn truncation_note(response: &Value) -> Option<String> {
    let total = response["total"].as_u64().map_or(String::new(), |total| {
        format!(" ({total} entries in total)")
    });
    (response["more"] == true).then(|| {
        format!("note: the list is truncated{total}; raise --limit or narrow it with --filter")
    })
}

pub(crate) fn decode_response<T: DeserializeOwned>(response: Value) -> Result<T> {
    let decoded = serde_json::from_value(response);
    Ok(decoded.map_err(|error| format!("invalid response from the node: {error}"))?)
}

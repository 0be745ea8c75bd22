//! An S3 server in memory, with one bucket. It verifies no signatures and ignores the conditions of
//! writes.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use parking_lot::{Mutex, MutexGuard};

/// The way in which an [`S3Server`] treats requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum S3Health {
    #[default]
    Serving,
    /// Every request gets the status 503.
    Failing,
    /// No request gets a response.
    Hung,
}

/// The content and the behaviour of an [`S3Server`].
#[derive(Default)]
pub struct S3State {
    /// The content of each object, by its key.
    pub objects: BTreeMap<String, Vec<u8>>,
    pub health: S3Health,
    /// Whether writes with a checksum get the status 501, as from some compatible stores.
    pub rejects_checksums: bool,
    /// Requests for this key get the status 403.
    pub denied_key: Option<String>,
    /// The number of GET requests for objects.
    pub reads: usize,
    /// The number of requests that were left without a response.
    pub ignored_requests: usize,
    /// The parts of each multipart upload, by their numbers.
    uploads: Vec<BTreeMap<u32, Vec<u8>>>,
}

/// A running server. Its threads end with the process.
pub struct S3Server {
    address: SocketAddr,
    state: Arc<Mutex<S3State>>,
}

impl S3Server {
    /// Credentials for the environment of a client, which would otherwise request them from the
    /// host's metadata service.
    pub const CREDENTIALS: [(&str, &str); 2] = [
        ("AWS_ACCESS_KEY_ID", "key-of-tests"),
        ("AWS_SECRET_ACCESS_KEY", "secret-of-tests"),
    ];

    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Self {
            address: listener.local_addr().unwrap(),
            state: Arc::default(),
        };

        let state = server.state.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let state = state.clone();
                // A client may be killed during a request.
                thread::spawn(move || drop(serve_connection(&stream, &state)));
            }
        });
        server
    }

    /// Returns the `s3://` URL of a key or a prefix.
    pub fn url(&self, key: &str) -> String {
        format!("s3://diwan/{key}?endpoint=http://{}", self.address)
    }

    pub fn state(&self) -> MutexGuard<'_, S3State> {
        self.state.lock()
    }
}

struct Request {
    method: String,
    key: String,
    query: BTreeMap<String, String>,
    /// The first and the last requested byte.
    range: Option<(usize, usize)>,
    has_checksum: bool,
    body: Vec<u8>,
}

struct Response {
    status: u16,
    /// Additional header lines, each with its line break.
    headers: String,
    body: Vec<u8>,
}

impl Response {
    fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        Self {
            status,
            headers: String::new(),
            body: body.into(),
        }
    }
}

fn read_request(input: &mut BufReader<&TcpStream>) -> io::Result<Request> {
    let lines = input.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let request_line = head.first().ok_or(io::ErrorKind::UnexpectedEof)?;
    let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));

    let mut words = request_line.split(' ');
    let method = words.next().unwrap().to_owned();
    let target = words.next().unwrap();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let parameters = query.split('&').map(|parameter| {
        let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        (name.to_owned(), value.replace("%2F", "/"))
    });
    let range = header("range: bytes=").and_then(|range| range.split_once('-'));

    let mut body = vec![0; header("content-length: ").map_or(0, |length| length.parse().unwrap())];
    input.read_exact(&mut body)?;

    Ok(Request {
        method,
        key: path
            .trim_start_matches("/diwan")
            .trim_start_matches('/')
            .to_owned(),
        query: parameters.collect(),
        range: range.map(|(first, last)| (first.parse().unwrap(), last.parse().unwrap())),
        has_checksum: header("x-amz-checksum-").is_some(),
        body,
    })
}

fn serve_connection(mut stream: &TcpStream, state: &Mutex<S3State>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut input = BufReader::new(stream);

    loop {
        let request = read_request(&mut input)?;
        let has_body = request.method != "HEAD";
        let Some(response) = state.lock().handle(request) else {
            continue;
        };

        let head = format!(
            "HTTP/1.1 {} Status\r\ncontent-length: {}\r\netag: \"1\"\r\n\
             last-modified: Mon, 01 Jan 2024 00:00:00 GMT\r\n{}\r\n",
            response.status,
            response.body.len(),
            response.headers
        );
        stream.write_all(head.as_bytes())?;
        if has_body {
            stream.write_all(&response.body)?;
        }
    }
}

impl S3State {
    /// Adds a multipart upload with one part, as a client that crashes leaves it. Returns its ID.
    pub fn add_unfinished_upload(&mut self) -> String {
        self.uploads.push(BTreeMap::from([(1, b"part".to_vec())]));
        (self.uploads.len() - 1).to_string()
    }

    /// Returns the number of parts of the uploads that were neither completed nor aborted.
    pub fn unfinished_parts(&self) -> usize {
        self.uploads.iter().map(BTreeMap::len).sum()
    }

    fn handle(&mut self, request: Request) -> Option<Response> {
        match self.health {
            S3Health::Serving => {}
            S3Health::Failing => return Some(Response::new(503, "")),
            S3Health::Hung => {
                self.ignored_requests += 1;
                return None;
            }
        }

        let has_parameter = |name| request.query.contains_key(name);
        Some(match &*request.method {
            _ if self.rejects_checksums && request.has_checksum => Response::new(501, ""),
            _ if self.denied_key.as_ref() == Some(&request.key) => Response::new(403, ""),
            _ if has_parameter("list-type") => self.list_objects(&request),
            _ if has_parameter("uploads") || has_parameter("uploadId") => {
                self.handle_multipart(request)
            }
            "PUT" => {
                self.objects.insert(request.key, request.body);
                Response::new(200, "")
            }
            "DELETE" => {
                self.objects.remove(&request.key);
                Response::new(204, "")
            }
            _ => self.get_object(&request),
        })
    }

    fn list_objects(&self, request: &Request) -> Response {
        let prefix = request.query.get("prefix").map_or("", String::as_str);

        let mut body = "<ListBucketResult>".to_owned();
        for (key, content) in self
            .objects
            .iter()
            .filter(|(key, _)| key.starts_with(prefix))
        {
            write!(
                body,
                "<Contents><Key>{key}</Key><Size>{}</Size>\
                 <LastModified>2024-01-01T00:00:00Z</LastModified></Contents>",
                content.len()
            )
            .unwrap();
        }
        Response::new(200, body + "</ListBucketResult>")
    }

    fn handle_multipart(&mut self, request: Request) -> Response {
        let Some(id) = request.query.get("uploadId") else {
            let id = self.uploads.len();
            self.uploads.push(BTreeMap::new());
            return Response::new(200, format!("<Result><UploadId>{id}</UploadId></Result>"));
        };

        let parts = &mut self.uploads[id.parse::<usize>().unwrap()];
        if let Some(number) = request.query.get("partNumber") {
            parts.insert(number.parse().unwrap(), request.body);
            return Response::new(200, "");
        }

        let parts: Vec<_> = std::mem::take(parts).into_values().collect();
        if request.method == "POST" {
            self.objects.insert(request.key, parts.concat());
        }
        Response::new(200, "<Result><ETag>1</ETag></Result>")
    }

    fn get_object(&mut self, request: &Request) -> Response {
        self.reads += usize::from(request.method == "GET");
        let Some(content) = self.objects.get(&request.key) else {
            return Response::new(404, "");
        };
        let Some((first, last)) = request.range else {
            return Response::new(200, content.clone());
        };
        if first >= content.len() {
            return Response::new(416, "");
        }

        let last = last.min(content.len() - 1);
        Response {
            headers: format!("content-range: bytes {first}-{last}/{}\r\n", content.len()),
            ..Response::new(206, &content[first..=last])
        }
    }
}

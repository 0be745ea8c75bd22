//! Discovery through DNS records. The system's resolver cannot look up SRV records.
//!
//! Sources: prometheus/prometheus:discovery/dns/dns.go; resolv.conf(5)

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use diwan_core_cold::ColdSort as _;
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};

use super::join_address;
use crate::prometheus_file::{LabelSet, RecordType, TargetGroup};

const DNS_PORT: u16 = 53;
const SERVER_TIMEOUT: Duration = Duration::from_secs(2);
/// Without extensions, a response has at most 512 bytes, but some servers send more.
const DATAGRAM_BYTES_MAX: usize = 4_096;

/// The settings in `resolv.conf`.
#[derive(Debug, PartialEq)]
pub(super) struct Resolver {
    servers: Vec<SocketAddr>,
    search_domains: Vec<String>,
    /// The number of dots from which a name is first tried without a search domain.
    dots_min: usize,
}

async fn exchange_over_udp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let any_address = match server {
        SocketAddr::V4(_) => IpAddr::from(Ipv4Addr::UNSPECIFIED),
        SocketAddr::V6(_) => IpAddr::from(Ipv6Addr::UNSPECIFIED),
    };
    let socket = UdpSocket::bind((any_address, 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;

    let mut response = vec![0; DATAGRAM_BYTES_MAX];
    let length = socket.recv(&mut response).await?;
    response.truncate(length);
    Ok(response)
}

async fn exchange_over_tcp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    stream
        .write_all(&[&(query.len() as u16).to_be_bytes(), query].concat())
        .await?;

    let mut response = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut response).await?;
    Ok(response)
}

/// Returns the target that a record names, if it names one.
fn target_for_record(record: &RData<'_>, default_port: u16) -> Option<TargetGroup> {
    let mut labels = LabelSet::new();
    let mut add_label = |name: &str, value| labels.insert(format!("__meta_dns_{name}"), value);

    let (host, port) = match record {
        RData::A(record) => (Ipv4Addr::from(record.address).to_string(), default_port),
        RData::AAAA(record) => (Ipv6Addr::from(record.address).to_string(), default_port),
        RData::SRV(record) => {
            add_label("srv_record_target", format!("{}.", record.target));
            add_label("srv_record_port", record.port.to_string());
            (record.target.to_string(), record.port)
        }
        RData::MX(record) => {
            add_label("mx_record_target", format!("{}.", record.exchange));
            (record.exchange.to_string(), default_port)
        }
        RData::NS(record) => {
            add_label("ns_record_target", format!("{}.", record.0));
            (record.0.to_string(), default_port)
        }
        _ => return None,
    };
    Some(TargetGroup {
        addresses: vec![join_address(&host, port)],
        labels,
    })
}

/// Asks one server. Returns `None` if the name does not exist.
async fn query_server(
    server: SocketAddr,
    question: Question<'_>,
    port: u16,
) -> io::Result<Option<Vec<TargetGroup>>> {
    let mut query = Packet::new_query(diwan_core_random::random() as u16);
    query.set_flags(PacketFlag::RECURSION_DESIRED);
    query.questions.push(question);
    let query_bytes = query.build_bytes_vec().map_err(io::Error::other)?;

    let mut response = exchange_over_udp(server, &query_bytes).await?;
    let is_truncated = simple_dns::header_buffer::has_flags(&response, PacketFlag::TRUNCATION);
    if is_truncated.unwrap_or(false) {
        response = exchange_over_tcp(server, &query_bytes).await?;
    }

    let response = Packet::parse(&response).map_err(io::Error::other)?;
    let records = response.answers.iter();
    match response.rcode() {
        _ if response.id() != query.id() => {
            Err(io::Error::other("the response is for another query"))
        }
        RCODE::NoError => Ok(Some(
            records
                .filter_map(|record| target_for_record(&record.rdata, port))
                .collect(),
        )),
        RCODE::NameError => Ok(None),
        code => Err(io::Error::other(format!(
            "the server responded with {code:?}"
        ))),
    }
}

impl Resolver {
    pub(super) fn parse(text: &str) -> Self {
        let mut resolver = Self {
            servers: Vec::new(),
            search_domains: Vec::new(),
            dots_min: 1,
        };
        for line in text.lines() {
            let mut words = line.split_ascii_whitespace();
            match words.next() {
                Some("nameserver") => {
                    let address = words.next().and_then(|word| word.parse().ok());
                    resolver
                        .servers
                        .extend(address.map(|address| SocketAddr::new(address, DNS_PORT)));
                }
                Some("search" | "domain") => {
                    resolver.search_domains = words.map(str::to_owned).collect()
                }
                Some("options") => {
                    let dots = words.find_map(|word| word.strip_prefix("ndots:")?.parse().ok());
                    resolver.dots_min = dots.unwrap_or(resolver.dots_min);
                }
                _ => {}
            }
        }
        resolver
    }

    /// Returns the complete names for `name`, in the order in which they are tried.
    fn candidate_names(&self, name: &str) -> Vec<String> {
        if name.ends_with('.') {
            return vec![name.to_owned()];
        }

        let mut names = Vec::from_iter(
            self.search_domains
                .iter()
                .map(|domain| format!("{name}.{domain}")),
        );
        let is_tried_first = name.matches('.').count() >= self.dots_min;
        names.insert(
            if is_tried_first { 0 } else { names.len() },
            name.to_owned(),
        );
        names
    }

    /// Asks the servers in turn until one knows whether the name exists.
    async fn query_servers(
        &self,
        question: Question<'_>,
        port: u16,
    ) -> io::Result<Option<Vec<TargetGroup>>> {
        let mut result = Err(io::Error::other("resolv.conf names no server"));
        for server in &self.servers {
            let query = tokio::time::timeout(
                SERVER_TIMEOUT,
                query_server(*server, question.clone(), port),
            );
            result = query
                .await
                .unwrap_or_else(|_| Err(io::Error::other(format!("{server} does not respond"))));
            if result.is_ok() {
                break;
            }
        }
        result
    }

    /// Returns the targets of a name. It has none only if no server has failed.
    pub(super) async fn look_up(
        &self,
        name: &str,
        record_type: RecordType,
        port: u16,
    ) -> io::Result<Vec<TargetGroup>> {
        let record_type = match record_type {
            RecordType::Srv => TYPE::SRV,
            RecordType::A => TYPE::A,
            RecordType::Aaaa => TYPE::AAAA,
            RecordType::Mx => TYPE::MX,
            RecordType::Ns => TYPE::NS,
        };

        let mut last_error = None;
        for candidate in self.candidate_names(name) {
            let candidate = Name::new(&candidate).map_err(io::Error::other)?;
            let question = Question::new(candidate, record_type.into(), CLASS::IN.into(), false);
            match self.query_servers(question, port).await {
                Ok(Some(mut groups)) => {
                    for group in &mut groups {
                        group
                            .labels
                            .insert("__meta_dns_name".to_owned(), name.to_owned());
                    }
                    // Servers rotate their records, which is not a change.
                    groups.cold_sort_by(|left, right| left.addresses.cmp(&right.addresses));
                    return Ok(groups);
                }
                Ok(None) => {}
                Err(error) => last_error = Some(error),
            }
        }
        last_error.map_or(Ok(Vec::new()), Err)
    }
}

#[cfg(test)]
mod tests {
    use simple_dns::ResourceRecord;
    use simple_dns::rdata::SRV;

    use super::*;

    /// Starts a server that knows `_web._tcp.shop.test`, and fails for names below `broken`.
    async fn start_name_server() -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        tokio::spawn(async move {
            let mut buffer = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
                let query = Packet::parse(&buffer[..length]).unwrap();
                let name = query.questions[0].qname.clone();
                let mut response = Packet::new_reply(query.id());
                match &*name.to_string() {
                    "_web._tcp.shop.test" => {
                        let target = Name::new_unchecked("a.shop.test");
                        let record = RData::SRV(SRV {
                            priority: 0,
                            weight: 0,
                            port: 81,
                            target,
                        });
                        response
                            .answers
                            .push(ResourceRecord::new(name, CLASS::IN, 1, record));
                    }
                    "broken" => *response.rcode_mut() = RCODE::ServerFailure,
                    _ => *response.rcode_mut() = RCODE::NameError,
                }
                socket
                    .send_to(&response.build_bytes_vec().unwrap(), client)
                    .await
                    .unwrap();
            }
        });
        address
    }

    #[tokio::test]
    async fn names_are_searched_and_a_failure_is_not_an_empty_result() {
        let mut resolver = Resolver::parse(
            "# a\nnameserver 127.0.0.1\nsearch other.test shop.test\noptions ndots:5",
        );
        assert_eq!(resolver.servers, ["127.0.0.1:53".parse().unwrap()]);
        resolver.servers = vec![start_name_server().await];

        let groups = resolver
            .look_up("_web._tcp", RecordType::Srv, 0)
            .await
            .unwrap();
        assert_eq!(groups[0].addresses, ["a.shop.test:81"]);
        assert_eq!(groups[0].labels["__meta_dns_name"], "_web._tcp");
        assert_eq!(
            groups[0].labels["__meta_dns_srv_record_target"],
            "a.shop.test."
        );

        assert_eq!(
            resolver.look_up("absent", RecordType::A, 1).await.unwrap(),
            []
        );
        assert!(resolver.look_up("broken", RecordType::A, 1).await.is_err());
    }
}

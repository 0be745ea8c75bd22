use std::net::SocketAddr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::support::*;

/// Starts a host that echoes bytes until the end of the stream.
pub async fn tcp_echo_host() -> SocketAddr {
    let (listener, addr) = bind_host().await;
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut reader, mut writer) = stream.split();
                let _ = tokio::io::copy(&mut reader, &mut writer).await;
                let _ = writer.shutdown().await;
            });
        }
    });
    addr
}

pub async fn proxy_for_tcp(hosts: &[SocketAddr]) -> Proxy {
    let mut proxy = start_proxy(hosts, "", "");
    let text = std::fs::read_to_string(proxy.file()).unwrap().replace(
        r#"{"type": "proxy", "config": {"downstream_protocol": "dubbo", "router_config_name": "r"}}"#,
        r#"{"type": "tcp_proxy", "config": {"cluster": "c"}}"#,
    );
    std::fs::write(proxy.file(), text).unwrap();
    proxy.restart().await;
    proxy
}

#[tokio::test]
async fn half_closed_connection_still_receives_the_remaining_data() {
    let proxy = proxy_for_tcp(&[tcp_echo_host().await]).await;
    let mut stream = TcpStream::connect(proxy.addr).await.unwrap();
    let sent: Vec<u8> = (0..5_000_000u32).map(|n| n as u8).collect();

    let (mut reader, mut writer) = stream.split();
    let writing = async {
        writer.write_all(&sent).await.unwrap();
        writer.shutdown().await.unwrap();
    };

    let mut received = Vec::new();
    let (read, ()) = tokio::join!(reader.read_to_end(&mut received), writing);
    read.unwrap();
    assert!(received == sent);
}

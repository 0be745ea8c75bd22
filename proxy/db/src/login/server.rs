//! Authentication of the proxy to databases.

use std::time::Duration;

use diwan_mysql::auth::prove;
use diwan_mysql::rsa::{PublicKey, SEED_BYTES};
use diwan_mysql::{Capabilities, ChangeUser, Command, Greeting, Login, Reply, ServerError};
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{Connection, LoginError, Side, prepare};
use crate::{DataSource, ServerKey};

/// `caching_sha2_password` status for successful fast authentication. The next constant is the
/// request for the full password.
const FAST_IS_ENOUGH: [u8; 1] = [3];
const PASSWORD_ITSELF: [u8; 1] = [4];
/// Request for the server's public key, with which the password is encrypted.
const ASK_FOR_KEY: u8 = 2;
const CONNECT_WITHIN: Duration = Duration::from_secs(5);

/// Connects to a data source and returns the stream and the server's first packet.
pub(crate) async fn greeted(source: &DataSource) -> Result<(TcpStream, Vec<u8>), LoginError> {
    let connected = timeout(CONNECT_WITHIN, TcpStream::connect(&source.address)).await;
    let mut stream = connected.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()))?;
    prepare(&stream)?;
    let first = Side::new(&mut stream, 0).read().await?;
    Ok((stream, first))
}

/// Starts TLS if it is configured and logs in. Returns the connection and the server's OK packet.
///
/// # Errors
///
/// Returns [`LoginError::Server`] if the server rejects the login.
pub(crate) async fn enter(
    source: &DataSource,
    mut stream: TcpStream,
    greeting: &Greeting,
    mut login: Login,
) -> Result<(Connection, Vec<u8>), LoginError> {
    let Some(tls) = &source.tls else {
        let mut side = Side::new(&mut stream, 1);
        let done = prove_oneself(source, &mut side, greeting, login).await?;
        return Ok((Connection::Plain(stream), done));
    };
    if greeting.capabilities & Capabilities::TLS == 0 {
        return Err(LoginError::Refused(format!(
            "{} does not support TLS",
            source.name
        )));
    }
    login.capabilities |= Capabilities::TLS;
    let mut side = Side::new(&mut stream, 1);
    side.write(&login.write_tls_wish()).await?;
    let secured = timeout(CONNECT_WITHIN, tls.connect(stream)).await;
    let mut secured = secured.map_err(|_| LoginError::Late)??;
    let mut side = Side::new(&mut secured, 2);
    let done = prove_oneself(source, &mut side, greeting, login).await?;
    Ok((Connection::Tls(Box::new(secured)), done))
}

async fn prove_oneself<S: AsyncRead + AsyncWrite + Unpin>(
    source: &DataSource,
    server: &mut Side<'_, S>,
    greeting: &Greeting,
    login: Login,
) -> Result<Vec<u8>, LoginError> {
    let proof = prove(&greeting.plugin, source.password.as_bytes(), &greeting.salt);
    let is_secure = login.capabilities & Capabilities::TLS != 0;
    let login = Login {
        user: source.user.clone().into_bytes(),
        // The proof is empty for an unsupported plugin; the server may then switch to another one.
        proof: proof.unwrap_or_default(),
        plugin: greeting.plugin.clone(),
        ..login
    };
    server.write(&login.write()).await?;
    converse(source, server, &greeting.salt, is_secure).await
}

/// Starts a new session as the same user with `COM_CHANGE_USER`, using the given database and
/// character set. Returns the server's OK packet.
///
/// # Errors
///
/// Returns [`LoginError::Server`] if the server rejects the login.
pub(crate) async fn enter_again<S: AsyncRead + AsyncWrite + Unpin>(
    source: &DataSource,
    stream: &mut S,
    greeting: &Greeting,
    wish: &ChangeUser,
) -> Result<Vec<u8>, LoginError> {
    let proof = prove(&greeting.plugin, source.password.as_bytes(), &greeting.salt);
    let wish = ChangeUser {
        user: source.user.clone().into_bytes(),
        ..wish.clone()
    };
    let mut server = Side::new(stream, 0);
    let payload = wish.write(&proof.unwrap_or_default(), &greeting.plugin);
    server.write(&payload).await?;
    converse(source, &mut server, &greeting.salt, source.tls.is_some()).await
}

/// Sets the session variables of a data source's URL on a relayed connection. Returns the OK packet
/// for the client, which is `logged_in` if there are no variables.
pub(crate) async fn set_session_variables<S: AsyncRead + AsyncWrite + Unpin>(
    source: &DataSource,
    stream: &mut S,
    logged_in: Vec<u8>,
) -> Result<Vec<u8>, LoginError> {
    if source.session_variables.is_empty() {
        return Ok(logged_in);
    }
    let mut server = Side::new(stream, 0);
    server
        .write(
            &[
                &[Command::QUERY],
                &b"SET "[..],
                source.session_variables.as_bytes(),
            ]
            .concat(),
        )
        .await?;
    let response = server.read().await?;
    ServerError::read(&response).map_or(Ok(response), |error| Err(error.into()))
}

/// Responds to the server's authentication requests until it accepts or rejects the login.
async fn converse<S: AsyncRead + AsyncWrite + Unpin>(
    source: &DataSource,
    server: &mut Side<'_, S>,
    salt: &[u8],
    is_secure: bool,
) -> Result<Vec<u8>, LoginError> {
    // Name the data source: the proxy's own credentials failed, not the client's.
    let refused = |why: &str| {
        let text = format!("{}: {why}", source.name);
        LoginError::Server(ServerError::new(1045, b"28000", text))
    };
    let unknown = |plugin: &[u8]| {
        let plugin = String::from_utf8_lossy(plugin);
        refused(&format!(
            "the server requested an unsupported authentication plugin: {plugin}"
        ))
    };
    let password = source.password.as_bytes();
    let mut salt = salt.to_vec();
    let mut is_key_asked = false;
    loop {
        let payload = server.read().await?;
        match Reply::read(&payload)? {
            Reply::Ok => return Ok(payload),
            Reply::Error(1045, why) => return Err(refused(&why)),
            Reply::Error(..) => return Err(ServerError::read(&payload)?.into()),
            Reply::Switch {
                plugin,
                salt: other,
            } => {
                let proof = prove(&plugin, password, &other).ok_or_else(|| unknown(&plugin))?;
                salt = other;
                server.write(&proof).await?;
            }
            Reply::More(more) if more == FAST_IS_ENOUGH => {}
            Reply::More(more) if more == PASSWORD_ITSELF && is_secure => {
                let mut clear = password.to_vec();
                clear.push(0);
                server.write(&clear).await?;
            }
            Reply::More(more) if more == PASSWORD_ITSELF => match &source.server_key {
                ServerKey::Known(key) => server.write(&encrypted(source, key, &salt)?).await?,
                ServerKey::Asked => {
                    is_key_asked = true;
                    server.write(&[ASK_FOR_KEY]).await?;
                }
                ServerKey::Unknown if source.allows_tls => return Err(LoginError::NeedsTls),
                ServerKey::Unknown => {
                    return Err(refused(
                        "the server has not cached this password and accepts it only over TLS \
                         or RSA-encrypted; add sslMode=REQUIRED to the url to enable TLS, or \
                         allowPublicKeyRetrieval=true to request the server's public key",
                    ));
                }
            },
            Reply::More(pem) if std::mem::take(&mut is_key_asked) => {
                let key = PublicKey::read(&pem).map_err(|error| {
                    refused(&format!("the server's public key is invalid: {error}"))
                })?;
                server.write(&encrypted(source, &key, &salt)?).await?;
            }
            Reply::More(_) => {
                return Err(refused(
                    "the server sent an unexpected authentication request",
                ));
            }
        }
    }
}

fn encrypted(source: &DataSource, key: &PublicKey, salt: &[u8]) -> Result<Vec<u8>, LoginError> {
    let mut seed = [0; SEED_BYTES];
    let is_random = SystemRandom::new().fill(&mut seed).is_ok();
    let encrypted = key.encrypt(source.password.as_bytes(), salt, &seed);
    encrypted.filter(|_| is_random).ok_or_else(|| {
        let why = "cannot encrypt the password with the server's public key";
        LoginError::Refused(format!("{}: {why}", source.name))
    })
}

#[cfg(test)]
mod tests {
    use diwan_mysql::auth::CACHING_SHA2;
    use tokio::io::duplex;

    use super::*;

    /// Mock of a MySQL 8 server that has not cached the password. The encryption itself is tested
    /// in `diwan_mysql::rsa`.
    async fn server(mut stream: tokio::io::DuplexStream, pem: &[u8]) -> Vec<Vec<u8>> {
        let mut side = Side::new(&mut stream, 1);
        let mut heard = vec![side.read().await.unwrap()];
        side.write(&[1, 4]).await.unwrap();
        let mut said = side.read().await.unwrap();
        if said == [ASK_FOR_KEY] {
            side.write(&[&[1], pem].concat()).await.unwrap();
            heard.push(said);
            said = side.read().await.unwrap();
        }
        heard.push(said);
        side.write(&[0, 0, 0, 2, 0, 0, 0]).await.unwrap();
        heard
    }

    #[tokio::test]
    async fn a_password_leaves_encrypted_or_not_at_all() {
        let pem = b"-----BEGIN PUBLIC KEY-----
MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKCAQEA7kloIN6hszaIHxnJ3KFh
xzG43x30xzTtf9AklZKu2g4KarRweifnna6eXBoHUcqz4mzmvlU3YTCu0MnvWk4v
Qttc1XZTHqOLzOVjzagEAN4rzlOpvuqGoALH0nGPe4B+VPaFxm2YVpIlYeaj4nY1
S4f1iNckI2mQSNQ27zsS5OJOGDNB9i+KCe+qDb5+38U4m2pvZqBPrsGGE7RWzlZr
/D0OEm/gW0+Kb0Ygof7GPeil8DGBbUDkUFcU9tZApYSgAe0WAM9iciwXKKA8sXlc
Y8W2VrSGMqMXGLxrIabolyFX69LtZQWUxMh92vy3gOcwjBwhiSGjKTnz+k9P7cED
OQIDAQAB
-----END PUBLIC KEY-----
";
        let key = PublicKey::read(pem).unwrap();
        for (server_key, packets) in [
            (ServerKey::Asked, 3),
            (ServerKey::Known(key), 2),
            (ServerKey::Unknown, 0),
        ] {
            let source = DataSource {
                name: "ds_0".into(),
                address: String::new(),
                database: String::new(),
                user: "app".into(),
                password: "secret".into(),
                tls: None,
                server_key,
                connections_max: 1,
                allows_tls: false,
                session_variables: String::new(),
                is_replica: false,
                shard: String::new(),
            };
            let greeting = Greeting {
                version: b"8.4.0".to_vec(),
                connection: 1,
                capabilities: u32::MAX,
                charset: 45,
                status: 2,
                extended: 0,
                salt: [b'x'; 20],
                plugin: CACHING_SHA2.into(),
            };
            let (mut here, there) = duplex(4096);
            let served = tokio::spawn(server(there, pem));
            let mut side = Side::new(&mut here, 1);
            let entered = prove_oneself(&source, &mut side, &greeting, Login::default()).await;
            if packets == 0 {
                let why = entered.unwrap_err().to_string();
                assert!(why.contains("allowPublicKeyRetrieval"), "{why}");
                continue;
            }
            assert_eq!(entered.unwrap()[0], 0);
            let heard = served.await.unwrap();
            assert_eq!((heard.len(), heard[packets - 1].len()), (packets, 256));
        }
    }
}

//! A relay in front of a source with one broker. It changes the responses to fetches, to behave as other brokers do.

use bytes::Bytes;
use floe_kafka_codec::messages::{
    DescribeConfigsRequest, FetchRequest, FetchResponse, MetadataRequest,
};
use floe_kafka_codec::{ApiKey, Message as _, Request, RequestHeader};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::*;

/// A changing relay denies DescribeConfigs on the group of this name.
pub(super) const RESTRICTED_QUEUE: &str = "restricted";

type Change = dyn Fn(&FetchRequest, &mut FetchResponse) + Send + Sync;

/// Dropping it closes its port and its connections.
pub(super) struct Relay {
    port: u16,
    _task: JoinSet<()>,
}

impl Relay {
    /// Starts a relay that advertises itself as the broker.
    pub(super) async fn changing(
        source: &Site,
        change: impl Fn(&FetchRequest, &mut FetchResponse) + Send + Sync + 'static,
    ) -> Self {
        Self::start(source, Some(Arc::new(change))).await
    }

    /// Starts a relay that only serves as a bootstrap address.
    pub(super) async fn bootstrap(source: &Site) -> Self {
        Self::start(source, None).await
    }

    async fn start(source: &Site, change: Option<Arc<Change>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let broker = source.gateways[&1].local_addr().to_string();

        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(forward(client, broker.clone(), change.clone()));
            }
        });
        Self { port, _task: task }
    }

    /// Makes this relay the source of `site`, and adds the mirror.
    pub(super) async fn mirror_into(&self, site: &Site) {
        *site.source.0.lock() = Some(Endpoint {
            bootstrap: vec![format!("127.0.0.1:{}", self.port)],
            ..Endpoint::default()
        });
        site.add(Vec::new()).await.unwrap();
    }
}

async fn forward(
    mut client: TcpStream,
    broker: String,
    change: Option<Arc<Change>>,
) -> std::io::Result<()> {
    let mut broker = TcpStream::connect(broker).await?;
    let port = client.local_addr()?.port();
    loop {
        let request = read_frame(&mut client).await?;
        broker.write_all(&request).await?;
        let mut response = read_frame(&mut broker).await?;

        let (header, body) = RequestHeader::decode(&request.slice(4..)).unwrap();
        match (header.api(), &change) {
            (Some(ApiKey::Metadata), Some(_)) => {
                response = changed::<MetadataRequest>(&header, &response, |it| {
                    it.brokers[0].port = port.into()
                });
            }
            (Some(ApiKey::Fetch), Some(change)) => {
                let request = FetchRequest::decode(&body, header.api_version).unwrap();
                response = changed::<FetchRequest>(&header, &response, |it| change(&request, it));
            }
            (Some(ApiKey::DescribeConfigs), Some(_)) => {
                response = changed::<DescribeConfigsRequest>(&header, &response, |it| {
                    for result in &mut it.results {
                        if result.resource_name == RESTRICTED_QUEUE {
                            result.error_code = KafkaError::GROUP_AUTHORIZATION_FAILED;
                        }
                    }
                });
            }
            _ => {}
        }
        client.write_all(&response).await?;
    }
}

/// The frame includes its size.
async fn read_frame(stream: &mut TcpStream) -> std::io::Result<Bytes> {
    let size_bytes = stream.read_u32().await?;
    let mut frame = size_bytes.to_be_bytes().to_vec();
    frame.resize(4 + size_bytes as usize, 0);

    stream.read_exact(&mut frame[4..]).await?;
    Ok(frame.into())
}

fn changed<R: Request>(
    header: &RequestHeader,
    frame: &Bytes,
    change: impl FnOnce(&mut R::Response),
) -> Bytes {
    let (_, mut response) = R::decode_response(&frame.slice(4..), header.api_version).unwrap();
    change(&mut response);

    let frame = R::response_frame(&response, header.api_version, header.correlation_id).unwrap();
    Bytes::copy_from_slice(&frame.to_bytes())
}

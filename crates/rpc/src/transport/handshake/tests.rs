use std::cell::Cell;

use tokio::io::{AsyncRead, AsyncWrite, duplex, split};

use super::*;

fn node(id: u8) -> PeerIdentity {
    PeerIdentity {
        cluster_id: Some(ClusterId([7; 16])),
        cluster_name: "test".to_owned(),
        node_id: NodeId(id.into()),
        node_uuid: NodeUuid([id; 16]),
        incarnation: Incarnation(5),
        levels: Levels {
            sealed: Level::FIRST,
            newest: Level::NEWEST,
        },
        peer_addr: format!("node-{id}:7400"),
    }
}

fn hello() -> Hello {
    Hello::Peer {
        channel: Channel::Data,
        identity: node(1),
        to: NodeId(2),
    }
}

struct Exchange {
    dialled: Result<(PeerIdentity, Framing), HandshakeError>,
    accepted: Result<((), Framing), HandshakeError>,
    relayed_bytes: usize,
}

async fn relay(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    relayed_bytes: &Cell<usize>,
    flipped_bit: Option<usize>,
) {
    while let Ok(mut byte) = from.read_u8().await {
        let position = relayed_bytes.replace(relayed_bytes.get() + 1);
        if let Some(bit) = flipped_bit
            && bit / 8 == position
        {
            byte ^= 1 << (bit % 8);
        }
        to.write_u8(byte).await.unwrap();
    }
}

/// Runs a handshake through a relay. The server fails the test if it is asked to judge an altered hello.
async fn exchange(
    [client_offer, server_offer]: [Framing; 2],
    verdict: Result<(), Refusal>,
    flipped_bit: Option<usize>,
) -> Exchange {
    let (client, client_end) = duplex(BODY_BYTES_MAX);
    let (server, server_end) = duplex(BODY_BYTES_MAX);
    let (from_client, to_client) = split(client_end);
    let (from_server, to_server) = split(server_end);
    let mut client: Stream = Box::new(client);
    let mut server: Stream = Box::new(server);

    let check_hello = |received| {
        assert_eq!(received, hello(), "bit {flipped_bit:?}");
        verdict
    };
    let both_sides = futures::future::join(
        async { dial_with_fields(&mut client, &hello(), &node(1), client_offer).await },
        async { accept(&mut server, &node(2), server_offer, check_hello).await },
    );

    let relayed_bytes = Cell::new(0);
    let (dialled, accepted) = tokio::select! {
        outcomes = both_sides => outcomes,
        () = relay(from_client, to_server, &relayed_bytes, flipped_bit) => unreachable!(),
        () = relay(from_server, to_client, &relayed_bytes, flipped_bit) => unreachable!(),
    };

    Exchange {
        dialled,
        accepted,
        relayed_bytes: relayed_bytes.get(),
    }
}

#[tokio::test(start_paused = true)]
async fn frames_have_checksums_only_if_both_sides_offer_them() {
    use Framing::{Checksummed, Plain};

    for (offers, agreed) in [
        ([Checksummed, Checksummed], Checksummed),
        ([Checksummed, Plain], Plain),
        ([Plain, Checksummed], Plain),
        ([Plain, Plain], Plain),
    ] {
        let exchange = exchange(offers, Ok(()), None).await;
        assert_eq!(exchange.dialled.unwrap(), (node(2), agreed));
        assert_eq!(exchange.accepted.unwrap(), ((), agreed));
    }
}

#[tokio::test(start_paused = true)]
async fn no_flipped_bit_changes_an_identity_or_a_refusal_or_turns_checksums_off() {
    let offers = [Framing::Checksummed; 2];
    let level = Level::TIERED;

    for verdict in [Ok(()), Err(Refusal::Unsealed { level })] {
        let intact = exchange(offers, verdict.clone(), None).await;

        for bit in 0..8 * intact.relayed_bytes {
            let exchange = exchange(offers, verdict.clone(), Some(bit)).await;

            if let Ok(((), framing)) = exchange.accepted {
                assert_eq!(framing, Framing::Checksummed, "bit {bit}");
            }
            match exchange.dialled {
                Err(HandshakeError::Timeout | HandshakeError::Refused(Refusal::Malformed)) => {}
                // Only the first version would make the node dial again without checksums.
                Err(HandshakeError::Refused(Refusal::UnsupportedVersion { theirs, .. }))
                    if theirs != PROTOCOL_VERSION => {}
                outcome => panic!("bit {bit}: {outcome:?}"),
            }
        }
    }
}

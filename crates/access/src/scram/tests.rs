//! Tests the example exchange of RFC 7677, and messages that a server or a client must reject.

use super::*;
use crate::Access;

const CLIENT_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
const MECHANISMS: [Mechanism; 2] = [Mechanism::ScramSha256, Mechanism::ScramSha512];

fn found(mechanism: Mechanism, password: &str) -> FoundRecord {
    let salt = decoded("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
    let password = Secret::new(password);
    known(ScramRecord::derive(mechanism, &password, &salt, 4096))
}

fn known(record: ScramRecord) -> FoundRecord {
    FoundRecord {
        record,
        is_known: true,
    }
}

/// Runs a complete exchange, and also returns the server's state for further checks.
fn log_in(
    mechanism: Mechanism,
    user: &str,
    password: &str,
    found: FoundRecord,
) -> (ScramServer, Vec<u8>, Result<VerifiedLogin, ScramError>) {
    let client = ScramClient::new(user, CLIENT_NONCE);
    let server = ScramServer::first(&client.first(), SERVER_NONCE, |name| {
        assert_eq!(name, user);
        (mechanism, found)
    });
    let (server, server_first) = server.unwrap();
    let (client_final, confirmation) = client
        .answer(mechanism, &server_first, &Secret::new(password))
        .unwrap();
    let verified = server.last(&client_final);
    if let Ok(verified) = &verified {
        confirmation.finish(&verified.server_final).unwrap();
    }
    (server, client_final, verified)
}

/// The SHA-256 values are from RFC 7677, section 3. The SHA-512 values were computed from the same inputs with
/// Python's hashlib.
#[test]
fn both_ends_speak_as_the_rfc_does() {
    let signed = [
        (
            "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
            "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
        ),
        (
            "gMGXRcevScNtxZ6/8lQYpGtnsNAc3mGcmNomv+xnoOMw+3R2xNJdMNnzMlTN8PPC6wdp6dybEmDYXYTxwnYPJQ==",
            "ZQnYEgWQMFmmsM8aQMF0nDDCy/AgCzkwk8CmMZYcMg0vSVlKDanekLtifDSeVGT4+5ZxXnJq199RVG2rR7N7Zw==",
        ),
    ];
    for (mechanism, (proof, signature)) in MECHANISMS.into_iter().zip(signed) {
        let client = ScramClient::new("user", CLIENT_NONCE);
        assert_eq!(client.first(), b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let (server, client_final, verified) =
            log_in(mechanism, "user", "pencil", found(mechanism, "pencil"));
        assert_eq!(server.claimed_user(), "user");
        let expected = format!("c=biws,r={CLIENT_NONCE}{SERVER_NONCE},p={proof}");
        assert_eq!(client_final, expected.into_bytes());
        let verified = verified.unwrap();
        assert_eq!(verified.user.as_str(), "user");
        assert_eq!(verified.server_final, format!("v={signature}").into_bytes());
    }
}

#[test]
fn names_and_passwords_may_have_any_characters() {
    for mechanism in MECHANISMS {
        for (user, password) in [("a,b=c", "=2C,=3D"), ("=2C", ","), ("Zoë 🚲", "päss")] {
            let (_, _, verified) = log_in(mechanism, user, password, found(mechanism, password));
            assert_eq!(verified.unwrap().user.as_str(), user);
        }
    }
}

#[test]
fn a_recorded_login_is_worth_nothing_later() {
    let mechanism = Mechanism::ScramSha256;
    let record = found(mechanism, "pencil");
    let (_, recorded, _) = log_in(mechanism, "user", "pencil", record.clone());
    let first = b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
    let (server, _) =
        ScramServer::first(first, "another", |_| (mechanism, record.clone())).unwrap();
    assert_eq!(server.last(&recorded), Err(ScramError::OtherLogin));
    // A replay also fails with the new nonce substituted, or with only the client's part of the nonce.
    let text = String::from_utf8(recorded).unwrap();
    let pasted = text.replace(SERVER_NONCE, "another");
    assert_eq!(
        server.last(pasted.as_bytes()),
        Err(ScramError::WrongPassword)
    );
    let cut = text.replace(SERVER_NONCE, "");
    assert_eq!(server.last(cut.as_bytes()), Err(ScramError::OtherLogin));
}

#[test]
fn a_client_cannot_authenticate_on_behalf_of_another_user() {
    let first = |text: &str| {
        let mechanism = Mechanism::ScramSha256;
        let find = |_: &str| (mechanism, found(mechanism, "pencil"));
        ScramServer::first(text.as_bytes(), "x", find).map(|_| ())
    };
    assert_eq!(first("n,a=user,n=user,r=abc"), Ok(()));
    assert_eq!(first("y,,n=user,r=abc"), Ok(()));
    assert_eq!(first("n,a=admin,n=user,r=abc"), Err(ScramError::OtherUser));
    assert_eq!(
        first("p=tls-unique,,n=user,r=abc"),
        Err(ScramError::ChannelBinding)
    );
}

#[test]
fn unknown_users_get_challenges_of_the_same_form() {
    let access = Access::default();
    for mechanism in MECHANISMS {
        let real = ScramRecord::derive(mechanism, &Secret::new("x"), &[1; 16], 4096);
        let made_up = access.scram_record("nobody", mechanism);
        assert!(!made_up.is_known && made_up.record.is_sound(mechanism));
        assert!(made_up.record == access.scram_record("nobody", mechanism).record);
        let first = |found| {
            let first = b"n,,n=somebody,r=abc";
            let server = ScramServer::first(first, "x", |_| (mechanism, found));
            server.unwrap().1.len()
        };
        assert_eq!(first(known(real.clone())), first(made_up.clone()));
        let wrong = log_in(mechanism, "known", "y", known(real)).2;
        let unknown = log_in(mechanism, "unknown", "y", made_up.clone()).2;
        assert_eq!(wrong, Err(ScramError::WrongPassword));
        assert_eq!(unknown, wrong);
        assert!(!check_plain(&made_up, mechanism, &Secret::new("y")));
    }
}

/// A decoy credential never authenticates, even if the client knows the seed that it was derived from.
#[test]
fn a_mock_credential_accepts_no_password() {
    let mechanism = Mechanism::ScramSha256;
    let mut found = found(mechanism, "pencil");
    found.is_known = false;
    assert!(!check_plain(&found, mechanism, &Secret::new("pencil")));
    let (_, _, verified) = log_in(mechanism, "user", "pencil", found);
    assert_eq!(verified, Err(ScramError::WrongPassword));
}

#[test]
fn a_password_that_is_sent_is_checked_against_the_same_record() {
    for mechanism in MECHANISMS {
        let found = found(mechanism, "pencil");
        assert!(check_plain(&found, mechanism, &Secret::new("pencil")));
        assert!(!check_plain(&found, mechanism, &Secret::new("pencil ")));
        let salt = found.record.salt.clone();
        let salted = salted_password(mechanism, &Secret::new("pencil"), &salt, 4096);
        let derived = ScramRecord::from_salted(mechanism, &salted, &salt, 4096);
        assert!(derived == found.record);
    }
}

#[test]
fn a_client_gives_a_false_server_nothing() {
    let mechanism = Mechanism::ScramSha256;
    let answer = |server_first: &str| {
        let client = ScramClient::new("user", "abc");
        let answered = client.answer(mechanism, server_first.as_bytes(), &Secret::new("pencil"));
        answered.map(|(_, confirmation)| confirmation)
    };
    let error = |server_first: &str| answer(server_first).map(|_| ()).unwrap_err();
    assert_eq!(error("r=abcd,s=AAAA,i=1"), ScramError::Iterations(1));
    assert_eq!(
        error("r=abcd,s=AAAA,i=4000000000"),
        ScramError::Iterations(4_000_000_000)
    );
    assert_eq!(error("r=abc,s=AAAA,i=4096"), ScramError::OtherLogin);
    assert_eq!(error("r=xyzabc,s=AAAA,i=4096"), ScramError::OtherLogin);
    let confirmation = answer("r=abcd,s=AAAA,i=4096").unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(confirmation.finish(b"v=AAAA"), Err(ScramError::FalseServer));
    assert_eq!(confirmation.finish(b"v="), Err(ScramError::FalseServer));
    assert_eq!(
        confirmation.finish(b"e=other-error"),
        Err(ScramError::WrongPassword)
    );
    assert!(confirmation.finish(b"").is_err());
}

#[test]
fn bytes_that_are_no_login_make_an_error() {
    let mechanism = Mechanism::ScramSha256;
    let find = |_: &str| (mechanism, found(mechanism, "pencil"));
    let long = format!("n,,n={},r=abc", "x".repeat(MESSAGE_BYTES_MAX));
    let firsts: [&[u8]; 10] = [
        b"",
        b"n",
        b"n,,",
        b"n,,n=user",
        b"n,,n=user,r=",
        b"n,,m=new,n=user,r=abc",
        b"n,,n=us=er,r=abc",
        b"n,,n=user=,r=abc",
        b"\xff,,n=user,r=abc",
        long.as_bytes(),
    ];
    for first in firsts {
        let answer = ScramServer::first(first, "x", find);
        let error = answer.map(|_| ()).unwrap_err();
        assert!(matches!(error, ScramError::Malformed(_)), "{first:?}");
    }
    let (server, _) = ScramServer::first(b"n,,n=user,r=abc", "x", find).unwrap();
    for last in [
        "",
        "c=biws",
        "c=biws,r=abcx",
        "c=biws,r=abcx,p=",
        "c=?,r=abcx,p=AAAA",
    ] {
        let error = server.last(last.as_bytes()).unwrap_err();
        assert!(matches!(error, ScramError::Malformed(_)), "{last}");
    }
    let other = server.last(b"c=eSws,r=abcx,p=AAAA").unwrap_err();
    assert_eq!(other, ScramError::OtherLogin);
}

/// The proof was computed with Python's hashlib.
#[test]
fn older_librdkafka_logs_in_though_it_says_its_nonce_twice() {
    let mechanism = Mechanism::ScramSha256;
    let (server, ..) = log_in(mechanism, "user", "pencil", found(mechanism, "pencil"));
    let proof = "1Y75+q7XaCGJj/r6vyQWwoNxSzV5ksS8xhp5Lqyriec=";
    let last = |before: &str| {
        let said = format!("c=biws,r={before}{CLIENT_NONCE}{SERVER_NONCE},p={proof}");
        server.last(said.as_bytes()).map(drop)
    };
    assert_eq!(last(CLIENT_NONCE), Ok(()));
    assert_eq!(last("other"), Err(ScramError::OtherLogin));
}

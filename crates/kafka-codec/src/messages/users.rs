//! Users and their passwords: DescribeUserScramCredentials, AlterUserScramCredentials.

use crate::describe::messages;
use crate::{KafkaError, SecretBytes};

messages! {
    /// Requests the SCRAM mechanisms of users. Null means all users.
    struct DescribeUserScramCredentialsRequest {
        users: Option<Vec<ScramUserName>>,
    }

    struct ScramUserName {
        name: String,
    }

    /// The outcome per user.
    struct DescribeUserScramCredentialsResponse {
        throttle_time_ms: i32,
        error_code: KafkaError,
        error_message: Option<String>,
        results: Vec<DescribeUserScramCredentialsResult>,
    }

    struct DescribeUserScramCredentialsResult {
        user: String,
        error_code: KafkaError,
        error_message: Option<String>,
        credential_infos: Vec<ScramCredentialInfo>,
    }

    struct ScramCredentialInfo {
        mechanism: i8,
        iterations: i32,
    }

    /// Deletes and sets SCRAM credentials.
    struct AlterUserScramCredentialsRequest {
        deletions: Vec<ScramCredentialDeletion>,
        upsertions: Vec<ScramCredentialUpsertion>,
    }

    struct ScramCredentialDeletion {
        name: String,
        mechanism: i8,
    }

    struct ScramCredentialUpsertion {
        name: String,
        mechanism: i8,
        iterations: i32,
        salt: SecretBytes,
        salted_password: SecretBytes,
    }

    /// The outcome per user.
    struct AlterUserScramCredentialsResponse {
        throttle_time_ms: i32,
        results: Vec<AlterUserScramCredentialsResult>,
    }

    struct AlterUserScramCredentialsResult {
        user: String,
        error_code: KafkaError,
        error_message: Option<String>,
    }
}

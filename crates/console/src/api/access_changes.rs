//! Handles the API requests that change users and ACLs.
//!
//! Invariants:
//! - A change is sent with the viewer's own client, so the cluster authorizes it. The viewer must also be authorized at
//!   the browser's address, because the cluster sees only this node's address.
//! - A password is hashed on this node, and appears in no response or log.

mod acls;

use floe_access::{Operation, Principal, Resource};
use floe_client::{AccessEdit, Admin, UserName};
use floe_web::{Document, Method, Request, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Api;
use crate::changes::{WORK_TIMEOUT, body};
use crate::error::ApiError;
use crate::query::parameter;

/// The endpoints of this module.
#[derive(Clone, Copy)]
pub(super) enum Route {
    CreateUser,
    AlterUser,
    DeleteUser,
    AlterAcls,
}

impl Route {
    pub(super) fn of(method: &Method, path: &[&str]) -> Option<Self> {
        match (method, path) {
            (&Method::POST, ["users"]) => Some(Self::CreateUser),
            (&Method::PATCH, ["user"]) => Some(Self::AlterUser),
            (&Method::DELETE, ["user"]) => Some(Self::DeleteUser),
            (&Method::PATCH, ["acls"]) => Some(Self::AlterAcls),
            _ => None,
        }
    }
}

/// Any JSON value is accepted at first, because the parser's error would quote a password of the wrong type.
type Password = Value;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewUser {
    user: String,
    password: Password,
    #[serde(default)]
    superuser: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UserChange {
    password: Option<Password>,
    superuser: Option<bool>,
}

impl Api {
    pub(super) async fn change_access(
        &self,
        principal: &Principal,
        request: &Request,
        route: Route,
    ) -> Result<Document, ApiError> {
        if principal.user.is_none() {
            let error = "the console changes users and ACLs only if the cluster requires authentication; \
                         until then, use floe user and floe acl";
            return Err(
                ApiError::new(StatusCode::FORBIDDEN, "denied", error).next("floe access status")
            );
        }
        let admin = self.admin().await?.timeout(WORK_TIMEOUT);
        let named =
            || UserName::new(parameter(request, "name")?.as_str()).map_err(ApiError::invalid);
        let answer = match route {
            Route::CreateUser => {
                self.check_alter(principal).await?;
                create(&admin, body(request)?).await?
            }
            Route::AlterUser => {
                let (user, change): (_, UserChange) = (named()?, body(request)?);
                // Users need no permission to change the password with which they have authenticated.
                let is_own = principal.user.as_ref() == Some(&user)
                    && principal.token.is_none()
                    && request.header("authorization").is_some();
                if !is_own || change.superuser.is_some() {
                    self.check_alter(principal).await?;
                    check_exists(&admin, &user).await?;
                }
                alter(&admin, &user, change).await?
            }
            Route::DeleteUser => {
                self.check_alter(principal).await?;
                let user = named()?;
                check_exists(&admin, &user).await?;
                let answer = json!({ "user": user.as_str(), "deleted": true });
                admin
                    .alter_access(vec![AccessEdit::RemoveUser { user }])
                    .await?;
                answer
            }
            Route::AlterAcls => {
                self.check_alter(principal).await?;
                acls::alter(&admin, body(request)?).await?
            }
        };
        self.poller.expire();
        Ok(Document::json(StatusCode::OK, &answer))
    }

    async fn check_alter(&self, principal: &Principal) -> Result<(), ApiError> {
        let broker = &self.poller.broker;
        let allowed = broker.authorize(principal, Operation::Alter, Resource::Cluster);
        allowed
            .await
            .map_err(|denial| ApiError::new(StatusCode::FORBIDDEN, "denied", denial))
    }
}

async fn check_exists(admin: &Admin, user: &UserName) -> Result<(), ApiError> {
    if admin.access_of(user).await?.users.is_empty() {
        let error = format!("user '{user}' not found");
        return Err(ApiError::new(StatusCode::NOT_FOUND, "not_found", error).next("floe user list"));
    }
    Ok(())
}

async fn create(admin: &Admin, new: NewUser) -> Result<Value, ApiError> {
    let user = UserName::new(new.user.as_str()).map_err(ApiError::invalid)?;
    if !admin.access_of(&user).await?.users.is_empty() {
        let error = format!("user '{user}' already exists");
        return Err(ApiError::new(StatusCode::CONFLICT, "exists", error));
    }
    let change = UserChange {
        password: Some(new.password),
        superuser: new.superuser.then_some(true),
    };
    alter(admin, &user, change).await
}

async fn alter(admin: &Admin, user: &UserName, change: UserChange) -> Result<Value, ApiError> {
    let mut edits = match change.password {
        Some(Value::String(password)) if !password.is_empty() => {
            admin.password_edits(user.as_str(), password).await?
        }
        Some(_) => return Err(ApiError::invalid("password must be a non-empty string")),
        None => Vec::new(),
    };
    if let Some(is_superuser) = change.superuser {
        let user = user.clone();
        edits.push(AccessEdit::SetSuperuser { user, is_superuser });
    }
    if edits.is_empty() {
        return Err(ApiError::invalid("set password, superuser or both"));
    }
    admin.alter_access(edits).await?;
    Ok(json!({ "user": user.as_str() }))
}

//! Authorizes and serves the native requests of queues.
//!
//! Invariant: a connection has the session of at most one consumer, which ends with the connection.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;

use floe_access::{Operation, Resource};
use floe_group::consumer::{JOIN_EPOCH, LEAVE_EPOCH};
use floe_group::share::Heartbeat;
use floe_metadata::{ShareEdit, ShareStart};
use floe_model::{GroupName, LeaderEpoch, MemberId, Offset, TopicName};
use floe_queue::{Acknowledgement, Claim, Outcome};
use floe_rpc::{
    AlterQueue, Failure, FetchPartReply, JobOutcome, PartitionKey, QueueAcknowledge, QueueClaim,
    QueueClaimed, QueueDescription, QueueFetch, QueueHeartbeat, QueueMember, QueuePart,
    QueueRecords, QueueRedrive, QueueRedriven, QueueReopen, RemoveQueueTopics, WireBatch,
};

use crate::error::{Error, RetryCause};
use crate::features::queues::assignment::ShareAssignment;
use crate::features::queues::fetch::{LockedRecords, ShareFetch};
use crate::features::queues::sessions::ShareSession;
use crate::features::topics::plan::Intent;
use crate::metadata::METADATA_TIMEOUT;
use crate::native::authorization::ClientService;

/// The limit on the outcomes in one request.
const OUTCOMES_MAX: usize = 10_000;

/// The session of a connection's consumer.
pub(crate) type QueueSession = Arc<tokio::sync::Mutex<Option<(QueueMember, Arc<ShareSession>)>>>;

/// The partitions that a fetch may read, and the errors of its other ones.
struct Admitted {
    partitions: Arc<ShareAssignment>,
    refused: BTreeMap<PartitionKey, Error>,
}

fn member_id(member: &QueueMember) -> Result<MemberId, Error> {
    MemberId::new(member.member_id.as_str()).map_err(|_| Error::InvalidRequest(None))
}

impl ClientService {
    async fn session_of(&self, member: QueueMember) -> Result<Arc<ShareSession>, Error> {
        let broker = self
            .with(Operation::Read, Resource::Group(member.group.as_str()))
            .await?;
        let mut current = self.queue_session.lock().await;
        if let Some((_, session)) = current.as_ref().filter(|it| it.0 == member) {
            return Ok(Arc::clone(session));
        }
        let session = Arc::new(
            broker
                .open_share_session(member.group.clone(), member_id(&member)?)
                .await?,
        );
        *current = Some((member.clone(), Arc::clone(&session)));
        Ok(session)
    }

    /// Returns the heartbeat interval. Every heartbeat is a join, which has no effect on a known member.
    pub(super) async fn beat_in_queue(&self, request: QueueHeartbeat) -> Result<u32, Error> {
        let group = &request.member.group;
        let broker = self
            .with(Operation::Read, Resource::Group(group.as_str()))
            .await?;
        for topic in request.topics.iter().flatten() {
            self.with(Operation::Describe, Resource::Topic(topic.as_str()))
                .await?;
        }
        let beat = Heartbeat {
            member_id: member_id(&request.member)?,
            member_epoch: if request.topics.is_some() {
                JOIN_EPOCH
            } else {
                LEAVE_EPOCH
            },
            client: floe_group::Client {
                client_id: self.client_id.as_deref().unwrap_or_default().to_owned(),
                client_host: self.host(),
                ..floe_group::Client::default()
            },
            rack: None,
            topics: request.topics.map(BTreeSet::from_iter),
            is_assignable: false,
        };

        let is_join = beat.member_epoch == JOIN_EPOCH;
        match broker.share_heartbeat(group.clone(), beat).await {
            Err(Error::Group(floe_group::MemberRefusal::UnknownGroup)) if is_join => {
                Err(not_a_queue(group))
            }
            outcome => Ok(outcome?.1),
        }
    }

    pub(super) async fn fetch_from_queue(
        &self,
        request: QueueFetch,
    ) -> Result<QueueRecords, Failure> {
        let (session, broker) = (self.session_of(request.member).await?, self.for_all());
        let is_probe = request.partitions.is_empty() && request.records_max == 0;
        if is_probe {
            return Ok(QueueRecords::LIST_AGAIN);
        }

        let admitted = self.admit_partitions(&session, request.partitions).await?;
        let Some(Admitted {
            partitions,
            refused,
        }) = admitted
        else {
            return Ok(QueueRecords::LIST_AGAIN);
        };

        let fetch = ShareFetch {
            partitions,
            records_max: request.records_max,
            is_strict: true,
            bytes_max: request.bytes_max,
            wait_ms_max: if refused.is_empty() {
                request.wait_ms_max
            } else {
                0
            },
            is_native: true,
        };
        let mut parts = self.lock_while_readable(&session, &fetch).await?;
        parts.extend(
            refused
                .into_iter()
                .map(|(key, error)| (key, Err(error.into()))),
        );

        let lock_ms = broker
            .metadata_state()
            .shares()
            .settings(session.group())
            .lock_ms;
        Ok(QueueRecords { lock_ms, parts })
    }

    /// Checks the partitions that a fetch names, or else those that the session remembers. Returns `None` without either.
    ///
    /// A session remembers a list only if all of it can be read, so that other partitions take nothing from the node's budget.
    async fn admit_partitions(
        &self,
        session: &ShareSession,
        mut keys: Vec<PartitionKey>,
    ) -> Result<Option<Admitted>, Error> {
        if keys.is_empty() {
            let Some(partitions) = session.partitions() else {
                return Ok(None);
            };
            let ids = partitions.topics().iter().copied().collect();
            if self.refused_topics(Operation::Read, ids).await.is_empty() {
                let refused = BTreeMap::new();
                return Ok(Some(Admitted {
                    partitions,
                    refused,
                }));
            }
            keys = partitions.keys().to_vec();
        }

        let ids = keys.iter().map(|key| key.topic_id).collect();
        let refused_topics = self.refused_topics(Operation::Read, ids).await;
        let refusal = |key: &PartitionKey| Some((*key, refused_topics.get(&key.topic_id)?.clone()));
        let mut refused: BTreeMap<_, _> = keys.iter().filter_map(refusal).collect();
        keys.retain(|key| !refused.contains_key(key));

        refused.extend(self.for_all().unknown_share_partitions(&keys).await);
        keys.retain(|key| !refused.contains_key(key));

        let partitions = session.set_partitions(keys)?;
        if !refused.is_empty() {
            session.forget_partitions();
        }
        Ok(Some(Admitted {
            partitions,
            refused,
        }))
    }

    /// Locks records, and withholds those that the client may no longer read after the wait.
    async fn lock_while_readable(
        &self,
        session: &ShareSession,
        fetch: &ShareFetch,
    ) -> Result<Vec<(PartitionKey, Result<QueuePart, Failure>)>, Failure> {
        let mut locked = BTreeMap::new();
        let reply = |key, outcome| FetchPartReply {
            key,
            log_start_offset: Offset::ZERO,
            high_watermark: Offset::ZERO,
            leader_epoch: LeaderEpoch(-1),
            outcome,
        };
        let fetching = async {
            let wire = |(key, read): (_, Result<LockedRecords, Error>)| {
                let batches = read.map(|LockedRecords { batches, acquired }| {
                    locked.insert(
                        key,
                        acquired
                            .into_iter()
                            .map(|it| (it.offsets, it.delivery))
                            .collect(),
                    );
                    batches.iter().map(WireBatch::from_batch).collect()
                });
                reply(key, batches.map_err(Failure::from))
            };
            Ok(self
                .for_all()
                .share_fetch(session, fetch)
                .await
                .into_iter()
                .map(wire)
                .collect())
        };
        let replies = self
            .while_readable(
                fetch.partitions.keys().to_vec(),
                pin!(fetching),
                |key, failure| reply(key, Err(failure)),
            )
            .await?;
        let part = |it: FetchPartReply| {
            let locked = locked.remove(&it.key).unwrap_or_default();
            (
                it.key,
                it.outcome.map(|batches| QueuePart { batches, locked }),
            )
        };
        Ok(replies.into_iter().map(part).collect())
    }

    pub(super) async fn acknowledge_in_queue(
        &self,
        request: QueueAcknowledge,
    ) -> Result<Vec<Result<(), Failure>>, Error> {
        if request.outcomes.len() > OUTCOMES_MAX {
            return Err(Error::invalid_request(format!(
                "one request has at most {OUTCOMES_MAX} outcomes"
            )));
        }
        let (session, mut commits) = (self.session_of(request.member).await?, Vec::new());
        let ids = request.outcomes.iter().map(|it| it.0.topic_id).collect();
        let refused = self.refused_topics(Operation::Read, ids).await;
        for (key, offset, outcome) in request.outcomes {
            let outcome = match outcome {
                JobOutcome::Accept => Outcome::Accept,
                JobOutcome::Retry(delay_ms) => Outcome::Release { delay_ms },
                JobOutcome::Reject(reason) => Outcome::Reject {
                    reason: Some(reason),
                },
                JobOutcome::Renew => Outcome::Renew,
                JobOutcome::Return => Outcome::Return,
            };
            commits.push(match refused.get(&key.topic_id) {
                Some(error) => Err(error.clone()),
                None if !(0..i64::MAX).contains(&offset.0) => Err(Error::InvalidRequest(None)),
                None => {
                    let one = [Acknowledgement {
                        offsets: offset..offset + 1,
                        outcome,
                    }];
                    self.for_all()
                        .share_acknowledge_strictly(&session, key, &one)
                        .await
                }
            });
        }
        let outcomes = commits.into_iter().map(async |commit| Ok(commit?.await?));
        Ok(futures::future::join_all(outcomes).await)
    }

    pub(super) async fn claim_in_queue(&self, request: QueueClaim) -> Result<QueueClaimed, Error> {
        if request.jobs.len() > OUTCOMES_MAX {
            return Err(Error::invalid_request(format!(
                "one request claims at most {OUTCOMES_MAX} jobs"
            )));
        }
        let group = request.member.group.clone();
        let broker = self
            .with(Operation::Read, Resource::Group(group.as_str()))
            .await?;

        let mut results = Vec::new();
        if !request.jobs.is_empty() {
            let session = self.session_of(request.member).await?;
            let ids = request.jobs.iter().map(|it| it.key.topic_id).collect();
            let refused = self.refused_topics(Operation::Read, ids).await;

            for job in request.jobs {
                let claim = Claim {
                    offset: job.offset,
                    delivery: job.delivery,
                };
                let result = match refused.get(&job.key.topic_id) {
                    Some(error) => Err(error.clone()),
                    None => broker.share_claim(&session, job.key, claim).await,
                };
                results.push(result.map_err(Failure::from));
            }
        }

        let state = broker.metadata_state();
        let settings = state.shares().settings(&group);
        Ok(QueueClaimed {
            lock_ms: settings.lock_ms,
            deliveries_max: settings.deliveries_max,
            results,
        })
    }

    pub(super) async fn redrive_in_queue(
        &self,
        request: QueueRedrive,
    ) -> Result<QueueRedriven, Error> {
        self.with(Operation::Read, Resource::Group(request.group.as_str()))
            .await?;
        // The position makes later redrives skip dead letters, so only a reader of those may advance it.
        let topics = [request.key.topic_id, request.letters_key.topic_id];
        let broker = self.with_topics(Operation::Read, topics).await?;

        match self.admin(broker).redrive_letters(&request).await {
            Err(Error::Retry(RetryCause::TooManyOpenRecords)) => Ok(QueueRedriven::Full),
            outcome => outcome,
        }
    }

    pub(super) async fn reopen_in_queue(&self, request: QueueReopen) -> Result<Vec<Offset>, Error> {
        self.with(Operation::Read, Resource::Group(request.group.as_str()))
            .await?;
        let broker = self
            .with_topics(Operation::Read, [request.key.topic_id])
            .await?;
        self.admin(broker)
            .reopen_records(request.group, request.key, request.offsets)
            .await
    }

    pub(super) async fn change_queue(&self, request: AlterQueue) -> Result<(), Error> {
        let group = Resource::Group(request.group.as_str());
        let broker = self.with(Operation::AlterConfigs, group).await?;
        if request.creates || !request.topics.is_empty() {
            self.with(Operation::Read, group).await?;
        }
        let mut edits = Vec::from_iter(request.creates.then_some(ShareEdit::Create));
        edits.push(ShareEdit::Configure {
            replace: false,
            values: request.settings,
        });
        for name in &request.topics {
            self.with(Operation::Read, Resource::Topic(name.as_str()))
                .await?;
            let topic_id = broker.core().current_topic(name).await?;
            edits.push(ShareEdit::Subscribe {
                topic_id,
                default_start: ShareStart::Earliest,
            });
        }
        let intent = match request.is_dry_run {
            true => Intent::Check,
            false => Intent::CarryOut {
                limit: METADATA_TIMEOUT,
            },
        };
        match self
            .admin(broker)
            .edit_share_group(request.group.clone(), edits, intent)
            .await
        {
            Err(Error::UnknownGroup) if request.creates => Err(not_a_queue(&request.group)),
            outcome => outcome,
        }
    }

    /// Needs the same ACLs as adding the topics. Returns those that the queue did not read.
    pub(super) async fn remove_from_queue(
        &self,
        request: RemoveQueueTopics,
    ) -> Result<Vec<TopicName>, Error> {
        let RemoveQueueTopics {
            group,
            mut topics,
            is_dry_run,
        } = request;
        let resource = Resource::Group(group.as_str());
        self.with(Operation::AlterConfigs, resource).await?;
        let broker = self.with(Operation::Read, resource).await?;

        // This bounds the command by the topics of the queue.
        topics.sort_unstable();
        topics.dedup();
        for name in &topics {
            self.with(Operation::Read, Resource::Topic(name.as_str()))
                .await?;
        }

        let state = broker.core().confirmed_metadata().await?;
        if !state.is_share_group(&group) {
            return Err(Error::UnknownGroup);
        }
        let mut edits = Vec::new();
        let mut unread = Vec::new();
        for name in topics {
            let topic_id = state.topic_named(&name).map(|topic| topic.topic_id);
            match topic_id.filter(|id| state.shares().subscription(&group, id).is_some()) {
                Some(id) => edits.push(ShareEdit::Unsubscribe(id)),
                None if state.shares().awaits(&group, &name) => {
                    edits.push(ShareEdit::ForgetTopic(name))
                }
                None => unread.push(name),
            }
        }
        drop(state);

        let intent = if is_dry_run {
            Intent::Check
        } else {
            Intent::CarryOut {
                limit: METADATA_TIMEOUT,
            }
        };
        if !edits.is_empty() {
            self.admin(broker)
                .edit_share_group(group, edits, intent)
                .await?;
        }
        Ok(unread)
    }

    pub(super) async fn visible_queues(&self) -> Result<Vec<GroupName>, Error> {
        let core = self.for_all().core();
        core.check_serving_metadata()?;
        let state = core.confirmer.confirm(METADATA_TIMEOUT / 4).await?;
        let names = state.groups().map(|(name, _)| name);
        Ok(names
            .filter(|it| state.is_share_group(it) && self.sees_group(it))
            .cloned()
            .collect())
    }

    pub(super) async fn visible_queue(&self, name: GroupName) -> Result<QueueDescription, Error> {
        let group = Resource::Group(name.as_str());
        let mut queue = self
            .with(Operation::Describe, group)
            .await?
            .describe_queue(name.clone())
            .await?;
        queue.topics.retain(|topic| self.sees_topic(&topic.name));
        if !self.sees(Operation::DescribeConfigs, group) {
            queue.settings.clear();
        }
        Ok(queue)
    }
}

fn not_a_queue(group: &GroupName) -> Error {
    Error::invalid_request(format!(
        "'{group}' is a consumer group; choose another name for the queue, or delete that group"
    ))
}

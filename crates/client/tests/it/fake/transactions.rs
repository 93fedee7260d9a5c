//! The transaction coordinator of the fake cluster. It serves one transactional id, whose transactions contain only
//! offsets.

use floe_client::ErrorCode;
use floe_model::{NodeAddress, ProducerEpoch, ProducerId};
use floe_rpc::{
    CommitOffsets, EndTransaction, Failure, InitTransactions, ProducerIdentity, StageOffsets,
};

use super::State;
use super::service::Service;

#[derive(Default)]
pub(crate) struct Transactions {
    /// The offsets of the open transaction.
    pub(crate) staged: Option<CommitOffsets>,
    /// Whether the next request to end a transaction fails and leaves the transaction open.
    pub(crate) fails_next_end: bool,
    /// While set, the producer gets no new epoch, and so cannot abort that transaction.
    pub(crate) refuses_init: bool,
    epoch: i16,
}

impl State {
    /// Ends the open transaction, and returns the producer id and epoch for the next one.
    pub(crate) fn decide(&mut self, is_commit: bool) -> ProducerIdentity {
        if let Some(staged) = self.transactions.staged.take().filter(|_| is_commit) {
            for (offset, _) in staged.offsets {
                self.groups.offsets.insert(offset.key, offset.offset);
            }
        }
        self.transactions.epoch += 1;
        ProducerIdentity {
            producer_id: ProducerId(1),
            producer_epoch: ProducerEpoch(self.transactions.epoch),
        }
    }
}

#[allow(clippy::unused_async, reason = "`dispatch!` awaits every method")]
impl Service {
    pub(super) async fn find_transaction_coordinator(
        self,
        _: String,
    ) -> Result<NodeAddress, Failure> {
        let state = self.shared.state.lock();
        Ok(NodeAddress {
            node: self.id,
            client_addr: state.addrs[&self.id].clone(),
        })
    }

    pub(super) async fn init_transactions(
        self,
        _: InitTransactions,
    ) -> Result<ProducerIdentity, Failure> {
        let mut state = self.shared.state.lock();
        if state.transactions.refuses_init {
            return Err(ErrorCode::CoordinatorLoading.into());
        }
        Ok(state.decide(false))
    }

    pub(super) async fn stage_offsets(self, request: StageOffsets) -> Result<(), Failure> {
        let mut state = self.shared.state.lock();
        for (offset, token) in &request.commit.offsets {
            if !token.is_some_and(|token| state.groups.may_read(offset.key, token)) {
                return Err(ErrorCode::FencedToken.into());
            }
        }
        state.transactions.staged = Some(request.commit);
        Ok(())
    }

    pub(super) async fn end_transaction(
        self,
        request: EndTransaction,
    ) -> Result<ProducerIdentity, Failure> {
        let mut state = self.shared.state.lock();
        if std::mem::take(&mut state.transactions.fails_next_end) {
            return Err(ErrorCode::Internal.into());
        }
        Ok(state.decide(request.is_commit))
    }
}

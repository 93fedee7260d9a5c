//! The native clients that are idle for days: producers, a group member, and the reader and watcher of a table.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_client::{
    Change, Client, Consumer, Offset, Producer, Record, Start, Table, TransactionalProducer, Watch,
};

use super::{Checked, DAY, KEPT, TABLE, TOPIC, expect, promptly};
use crate::workload::SESSION;

pub(super) struct NativeClients {
    client: Client,
    producer: Producer,
    transactional: TransactionalProducer,
    consumer: Consumer,
    table_writer: Producer,
    table: Table,
    watch: Watch,
    /// The keys that exist according to the watch.
    watched: BTreeSet<Vec<u8>>,
    /// The offset of the last burst's tombstone, which another record follows.
    tombstone: Option<Offset>,
    bursts: u32,
}

impl NativeClients {
    pub(super) async fn start(client: &Client) -> Checked<Self> {
        let table = client.table(TABLE).await?;
        let consumer = client.consumer("days-native").topics([TOPIC]);
        Ok(Self {
            client: client.clone(),
            producer: client.producer(TOPIC).build().await?,
            transactional: client.transactional_producer("days-native").build().await?,
            consumer: consumer.session_timeout(SESSION).build().await?,
            table_writer: client.producer(TABLE).build().await?,
            watch: table.watch().start(),
            table,
            watched: BTreeSet::new(),
            tombstone: None,
            bursts: 0,
        })
    }

    /// Uses every client after a pause of `idle`. Returns the offset of the last record in [`TOPIC`].
    pub(super) async fn burst(&mut self, idle: Duration) -> Checked<Offset> {
        // As on Kafka, the first transaction of an expired transactional id fails, and the producer recovers.
        let first = promptly("a transaction", async { Ok(self.transact().await) }).await?;
        expect(
            &format!("the transaction ({first:?}) failed"),
            &first.is_err(),
            &(idle > KEPT),
        )?;
        promptly("a second transaction", self.transact()).await?;
        let send = async { Ok(self.producer.send(Record::new("plain")).await?.offset) };
        let last = promptly("a native write", send).await?;
        promptly("consuming", self.consume_until(last)).await?;
        promptly("reading the table", self.check_table(idle)).await?;
        promptly("changing the table", self.change_table()).await?;
        Ok(last)
    }

    async fn transact(&mut self) -> Checked {
        let mut transaction = self.transactional.begin().await?;
        drop(transaction.enqueue(TOPIC, Record::new("atomic")).await?);
        Ok(transaction.commit().await?)
    }

    async fn consume_until(&mut self, last: Offset) -> Checked {
        while self
            .consumer
            .next()
            .await
            .ok_or("the consumer ended")??
            .offset
            != last
        {}
        Ok(self.consumer.commit().await?)
    }

    /// Checks what the last burst has left in the table. The watch has not been polled since before the deletion.
    async fn check_table(&mut self, idle: Duration) -> Checked {
        let Some(tombstone) = self.tombstone else {
            return Ok(());
        };
        let reader = self
            .client
            .reader()
            .assign(TABLE, 0, Start::Offset(tombstone));
        let next = reader
            .build()
            .await?
            .next()
            .await
            .ok_or("the reader ended")??;
        expect(
            "the tombstone has expired",
            &(next.offset > tombstone),
            &(idle > DAY),
        )?;
        let values = self
            .table
            .get_many([self.key("deleted"), self.key("kept")])
            .await?;
        let exist: Vec<_> = values.iter().map(Option::is_some).collect();
        expect(
            "the deleted and the kept key exist",
            &exist,
            &vec![false, true],
        )?;
        let kept = (1..=self.bursts).map(|burst| format!("kept-{burst}").into_bytes());
        let kept: BTreeSet<_> = kept.collect();
        while self.watched != kept {
            self.follow_watch().await?;
        }
        Ok(())
    }

    async fn change_table(&mut self) -> Checked {
        self.bursts += 1;
        let deleted = self.key("deleted");
        self.table_writer
            .send(Record::new("1").key(deleted.clone()))
            .await?;
        while !self.watched.contains(deleted.as_bytes()) {
            self.follow_watch().await?;
        }
        self.tombstone = Some(
            self.table_writer
                .send(Record::tombstone(deleted))
                .await?
                .offset,
        );
        self.table_writer
            .send(Record::new("1").key(self.key("kept")))
            .await?;
        Ok(())
    }

    async fn follow_watch(&mut self) -> Checked {
        let change = self.watch.next().await.ok_or("the watch ended")??;
        if let Change::Record(record) = change {
            let key = record.key.unwrap_or_default().to_vec();
            match record.value {
                Some(_) => self.watched.insert(key),
                None => self.watched.remove(&key),
            };
        } else if let Change::Deleted(key) = change {
            self.watched.remove(&key[..]);
        } else if let Change::Restart = change {
            self.watched.clear();
        }
        Ok(())
    }

    fn key(&self, kind: &str) -> String {
        format!("{kind}-{}", self.bursts)
    }
}

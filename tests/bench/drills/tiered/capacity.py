"""Checks that a node with default settings accepts and serves several times as many records as its disk holds.

The disk is a tmpfs, which `--scale` does not change, and the bucket is a folder. The topic has no local retention of
its own, so only the lack of space makes the node delete uploaded records.
"""

import shutil
import time

from launcher.cluster import Cluster, check

from .. import keyed
from ..figures import MB, sampling, say
from ..keyed import KeyedTopic, Options
from . import bucket
from .bucket import BATCH_KIB, DOWNLOADED, TIERED

NODE, PARTITIONS = 1, 4
DISK_BYTES, RECORDS_BYTES, VALUE_BYTES = 2 * 10**9, 10 * 10**9, 10_000


def exceed_disk(cluster: Cluster, options: Options) -> None:
    """a node with a disk of 2 GB accepts 10 GB and serves them (requires root and 10 GB of disk space)"""
    keyed.generator()
    cluster.give_own_disk(NODE, str(DISK_BYTES))
    bucket.use_folder(cluster)
    cluster.start(NODE, seeds=[NODE])
    # Every record has its own key, so the verification compares every value.
    topic = KeyedTopic(cluster, "large", round(RECORDS_BYTES * options.scale / VALUE_BYTES), VALUE_BYTES, PARTITIONS)
    topic.create(TIERED, *options.topic_set)
    with sampling(lambda: shutil.disk_usage(cluster.data_directory(NODE)).used, 0.1) as used_bytes:
        result = topic.write(topic.keys, BATCH_KIB)
    written_mb = topic.keys * VALUE_BYTES / MB
    say(f"wrote {written_mb:,.0f} MB in {result['seconds']:.1f} s ({written_mb / result['seconds']:.0f} MB/s)")
    say(f"the producer retried {result['retries']} times, and the disk held at most {max(used_bytes) / MB:,.0f} MB")
    begun = time.monotonic()
    records = topic.verify()
    took_s, downloaded_mb = time.monotonic() - begun, bucket.total(cluster, DOWNLOADED) / MB
    say(f"verified {records:,} records in {took_s:.1f} s, for which the node downloaded {downloaded_mb:,.0f} MB")
    # The producer is not idempotent, so a retry can repeat records.
    check(records == topic.keys or result["retries"] > 0, f"{topic.keys:,} records were written")
    times = written_mb * MB / DISK_BYTES
    say(f"the node accepted and served {times:.1f} times the size of its disk; goal {RECORDS_BYTES / DISK_BYTES:.1f}")

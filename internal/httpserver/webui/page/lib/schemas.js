// @ts-check
// The fields that the page reads from the API's responses. openapi.yaml describes them.

/**
 * @typedef {object} Node
 * @property {number} node
 * @property {string} address
 * @property {string} rack
 * @property {string} state
 * @property {boolean} up
 * @property {number} replicas
 * @property {number} leaders
 * @property {number | null} free_bytes
 * @property {boolean} disk_full
 * @property {boolean} out_of_inodes
 * @property {DiskUsage | null} disk_usage
 * @property {string} waits_for
 */

/**
 * @typedef {object} DiskUsage
 * @property {number} observed_ms
 * @property {number | null} growth_bytes_per_day
 * @property {number | null} full_in_ms
 * @property {boolean} filling
 * @property {TopicUsage[]} topics
 */

/**
 * @typedef {object} TopicUsage
 * @property {string} topic
 * @property {number} bytes
 * @property {number} growth_bytes_per_day
 */

/**
 * @typedef {object} Replicas
 * @property {number} partition
 * @property {number | null} leader
 * @property {number[]} replicas
 * @property {number} [grows_to]
 * @property {number[] | null} in_sync_replicas
 * @property {number[] | null} corrupt_replicas
 * @property {number[]} [offline_replicas]
 * @property {number[]} [adding_replicas]
 */

/**
 * @typedef {object} Move
 * @property {string} topic
 * @property {number[]} adding_replicas
 * @property {number[]} removing_replicas
 * @property {number[]} rebuilding_replicas
 * @property {number | null} bytes_left
 * @property {number | null} bytes_total
 * @property {string} waits_for
 */

/**
 * @typedef {object} Cluster
 * @property {boolean} current
 * @property {Node[]} nodes
 * @property {{ leader: number | null }} metadata_quorum
 * @property {number} partition_count
 * @property {number} leaderless
 * @property {number} under_replicated
 * @property {number} moving
 * @property {number} waiting_for_space
 * @property {number} affected
 * @property {number} bytes_left
 * @property {(Replicas & Move)[]} partitions
 * @property {number} total
 */

/**
 * The counters of a node that has responded.
 *
 * @typedef {object} Counters
 * @property {number} node
 * @property {number} time_ms
 * @property {number} started_ms
 * @property {number} stored_records
 * @property {number} stored_bytes
 * @property {number} fetched_records
 * @property {number} fetched_bytes
 * @property {{ count: number, buckets: { le_ms: number, count: number }[] }} produce_latency
 * @property {{ cause: string, batches: number, records: number }[]} duplicates
 * @property {{ dropped_records: number, rejected_batches: number } | null} conflicts
 * @property {{ patched_ranges: number, patched_snapshots: number, rebuilt_replicas: number }} repairs
 */

/**
 * @typedef {object} ListedTopic
 * @property {string} topic
 * @property {number} partition_count
 * @property {number} replication_factor
 * @property {number} leaderless
 * @property {number} under_replicated
 * @property {number | null} bytes
 * @property {string | null} dedup_by
 * @property {Scope} [dedup_scope]
 * @property {string | null} cleanup_policy
 */

/**
 * @typedef {object} Log
 * @property {number | null} begin_offset
 * @property {number | null} end_offset
 * @property {number} [last_stable_offset]
 * @property {number | null} bytes
 * @property {Keys} [dedup]
 */

/** @typedef {"partition" | "topic"} Scope */

/**
 * @typedef {object} Keys
 * @property {number} keys_held
 * @property {number} [unread_offsets]
 * @property {number} effective_window_ms
 * @property {number} duplicates
 * @property {number} conflicts
 * @property {{ stored: number, duplicate: number, conflicting: number, unchecked: number }} [totals]
 */

/**
 * @typedef {object} Topic
 * @property {string} topic
 * @property {string} topic_id
 * @property {number} partition_count
 * @property {number} replication_factor
 * @property {Record<string, string> | null} configs
 * @property {Record<string, string>} [earlier_defaults]
 * @property {Scope} [dedup_scope]
 * @property {Mirror} [mirror]
 * @property {Promotion} [promotion]
 * @property {Handover} [handover]
 * @property {(Replicas & Log)[]} partitions
 * @property {number} total
 */

/**
 * @typedef {object} Handover
 * @property {string} cluster_id
 * @property {string} time
 */

/**
 * @typedef {object} Promotion
 * @property {string} source_cluster_id
 * @property {string} source_topic_id
 * @property {string} time
 * @property {string | null} checkpoint
 * @property {boolean | null} forced
 */

/**
 * @typedef {object} Mirror
 * @property {"copying" | "sealed"} state
 * @property {string} source_cluster_id
 * @property {string | null} checkpoint
 * @property {string} [checkpoint_error]
 * @property {string} [fault]
 * @property {string} [warning]
 * @property {MirrorDifference[]} [differences]
 * @property {number} [omitted_differences]
 */

/**
 * @typedef {object} MirrorDifference
 * @property {"records" | "keys" | "offsets" | "settings" | "rights"} kind
 * @property {string} text
 */

/**
 * @typedef {object} Config
 * @property {string} name
 * @property {string | null} value
 * @property {string} source
 * @property {boolean} read_only
 * @property {string | null} documentation
 */

/**
 * @typedef {object} Producer
 * @property {number} partition
 * @property {number | string} producer_id
 * @property {number} epoch
 * @property {number} next_sequence
 * @property {number} idle_ms
 * @property {number} [transaction_start_offset]
 * @property {{ first_sequence: number, last_sequence: number, offset: number }[] | null} batches
 */

/** @typedef {string | { base64: string } | null} Bytes */

/**
 * @typedef {object} KafkaRecord
 * @property {number} partition
 * @property {number} offset
 * @property {number} ts
 * @property {string} tstype
 * @property {Bytes} key
 * @property {Bytes} value
 * @property {{ name: Bytes, value: Bytes }[]} headers
 * @property {number | null} key_bytes
 * @property {number | null} value_bytes
 * @property {boolean} truncated
 * @property {number | string | null} producer_id
 * @property {number | null} epoch
 * @property {number | null} sequence
 * @property {Bytes} idempotency_key
 */

/** @typedef {{ partition: number, offset: number }} Place */
/** @typedef {Place & { ts: number | null, remaining_window_ms: number }} KeyHolder */
/** @typedef {Pick<KafkaRecord, "ts" | "key" | "value" | "headers" | "idempotency_key" | "truncated">} Contents */
/** @typedef {Contents & { position: number, received: number, partition: number, original: Place | null, rejected: boolean }} Conflict */
/** @typedef {Conflict & import("./records.js").DecodedParts & { resend_key: string | null }} WholeConflict */

/**
 * @typedef {object} KeyLookup
 * @property {KeyHolder[]} holders
 * @property {boolean | null} has_conflicts
 * @property {string} [conflicts_unknown_reason]
 */

/**
 * @typedef {object} ListedGroup
 * @property {string} group
 * @property {string} state
 * @property {string} type
 * @property {number | null} member_count
 * @property {number | null} idle_ms
 * @property {number | null} lag
 * @property {number | null} missed
 * @property {number} [locked]
 * @property {number} [delayed]
 * @property {number} [waiting_dead_letters]
 * @property {number} [open_dead_letters]
 * @property {boolean} [open_dead_letters_unknown]
 * @property {number} [held_keys]
 * @property {Record<string, number>} [stopped_partitions]
 * @property {boolean} [hidden_topics]
 */

/**
 * @typedef {object} GroupDetail
 * @property {string} protocol
 * @property {number} coordinator
 * @property {{ member_id: string, instance_id: string | null, client_id: string, host: string, topics?: string[] }[]} members
 * @property {boolean} [ordered]
 * @property {boolean} [paused]
 * @property {number} [blocked]
 * @property {GroupPartition[]} partitions
 * @property {number} total
 */

/**
 * @typedef {object} GroupPartition
 * @property {string} topic
 * @property {number} partition
 * @property {number | null} committed_offset
 * @property {number | null} end_offset
 * @property {number} [last_stable_offset]
 * @property {number | null} lag
 * @property {number | null} missed
 * @property {number} [locked]
 * @property {number} [delayed]
 * @property {number} [waiting_dead_letters]
 * @property {number} [held_keys]
 * @property {string} [stopped]
 * @property {string | null} member_id
 */

/**
 * @typedef {object} HeldKey
 * @property {string} position
 * @property {string} topic
 * @property {number} partition
 * @property {number} offset
 * @property {number} attempts
 * @property {number} waiting
 * @property {Bytes} key
 * @property {boolean} [key_truncated]
 */

/** @typedef {{ partition: number, committed_offset: number | null, new_offset: number }} Reset */

/**
 * @typedef {object} ListedTransaction
 * @property {string} transactional_id
 * @property {string} state
 * @property {number | string} producer_id
 * @property {number} coordinator
 * @property {number | null} age_ms
 */

/**
 * @typedef {object} TransactionDetail
 * @property {number} epoch
 * @property {number} timeout_ms
 * @property {number | null} started_ms
 * @property {{ topic: string, partitions: number[] }[]} topics
 */

/**
 * @typedef {object} DeadLetter
 * @property {string} position
 * @property {"failed" | "retried" | "skipped" | "uncertain" | "no_record" | "not_held" | "not_found"} status
 * @property {string} [problem]
 * @property {string} topic
 * @property {number} partition
 * @property {number} offset
 * @property {Bytes} [idempotency_key]
 * @property {"rejected" | "exhausted"} reason
 * @property {number} attempts
 * @property {boolean} failed_again
 * @property {boolean} [holds_key]
 * @property {number} ts
 */

export {};

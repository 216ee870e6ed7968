openapi: 3.0.3
info:
  title: OnceMQ HTTP API
  version: "1"
  description: |
    Every node serves this API on its HTTP port, for the whole cluster. A request needs the same
    ACLs as the Kafka requests that it stands for.

    A body may have `Content-Encoding: gzip`, and its limit then also applies after decompression.
    Any other encoding gets 415.

    Unknown parameters and body fields are errors. Responses may gain fields. Null means that a
    value is unknown, unless stated otherwise. Integers have up to 64 bits, and producer IDs can
    exceed 2^53.
security: [{}, {basic: []}, {bearer: []}]

paths:
  /v1/openapi.yaml:
    get:
      operationId: getDescription
      summary: The OpenAPI description
      responses:
        "200": {description: OK, content: {application/yaml: {schema: {}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/session:
    get:
      operationId: getSession
      summary: The caller, and the node that responds
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Session"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/listeners:
    get:
      operationId: listListeners
      summary: The addresses and security settings for Kafka clients
      description: |
        Needs no right. A user gets the listeners that accept a password, and an anonymous caller
        those that need no login. If there is no such listener, the list has all of them.
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/ListenerList"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/cluster:
    get:
      operationId: getCluster
      summary: Nodes, health, and the partitions that are leaderless, under-replicated or moving
      description: Needs DESCRIBE on the cluster.
      parameters:
        - $ref: "#/components/parameters/offset"
        - $ref: "#/components/parameters/limit"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Cluster"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/cluster/check:
    get:
      operationId: checkCluster
      summary: The findings of `oncemq cluster check`
      description: |
        Needs DESCRIBE on the cluster. A complete check also needs DESCRIBE and DESCRIBE_CONFIGS on
        the cluster, the topics and the groups, and READ on the topics without idempotency keys.
        What you may not see is in `not_checked`. The status is 200 whatever the check finds. A node
        runs one check at a time, which can take 20 s.

        A list of topics has regular expressions, separated by commas, that must match whole names.
        It can have 4 KiB, and 10,000 elements once repetitions such as `{100}` are written out.
        `limit` applies to the findings of each check.
      parameters:
        - {name: payment_topics, in: query, description: The topics that must have idempotency keys., schema: {type: string}}
        - {name: topics, in: query, description: Check only these topics and the payment topics., schema: {type: string}}
        - {name: exclude_topics, in: query, description: The topics to leave out., schema: {type: string}}
        - {name: skip, in: query, description: "The checks to leave out, separated by commas.", schema: {type: string}}
        - $ref: "#/components/parameters/limit"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/CheckList"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/stats:
    get:
      operationId: getStats
      summary: The counters of each node since it started
      description: Needs DESCRIBE on the cluster.
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Stats"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/settings:
    get:
      operationId: listSettings
      summary: The settings of all nodes, with their sources and differences
      description: Needs DESCRIBE_CONFIGS on the cluster.
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/SettingList"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/denials:
    get:
      operationId: listDenials
      summary: Recent denials and failed logins on all nodes, the latest first
      description: |
        Needs DESCRIBE on the cluster. Each node keeps those of the last 24 hours in memory, until it
        restarts. The list lacks those of a node that is down or runs an older release, and then has
        `warnings`.
      parameters:
        - $ref: "#/components/parameters/principal"
        - {name: probes, in: query, description: Include the denials that have `probe`. `principal` implies it., schema: {type: boolean, default: false}}
        - $ref: "#/components/parameters/offset"
        - $ref: "#/components/parameters/limit"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/DenialList"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/acl-mode:
    get:
      operationId: getACLMode
      summary: The ACL mode and the super users
      description: Needs DESCRIBE on the cluster.
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/ACLMode"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/acls:
    get:
      operationId: listACLs
      summary: ACLs, by principal and resource
      description: Needs DESCRIBE on the cluster. With `principal`, its ACLs are followed by those of `User:*`.
      parameters:
        - $ref: "#/components/parameters/principal"
        - $ref: "#/components/parameters/offset"
        - $ref: "#/components/parameters/limit"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/ACLList"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/users:
    get:
      operationId: listUsers
      summary: Users that have a password, by name
      description: Needs DESCRIBE on the cluster.
      parameters:
        - $ref: "#/components/parameters/principal"
        - $ref: "#/components/parameters/offset"
        - $ref: "#/components/parameters/limit"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/UserList"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/quotas:
    get:
      operationId: listQuotas
      summary: Client quotas, by entity
      description: Needs DESCRIBE_CONFIGS on the cluster. `principal` leaves out only the quotas that name another user.
      parameters:
        - $ref: "#/components/parameters/principal"
        - $ref: "#/components/parameters/offset"
        - $ref: "#/components/parameters/limit"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/QuotaList"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/groups:
    get:
      operationId: listGroups
      summary: Consumer groups and share groups, or those of one topic
      description: |
        The list lacks the groups whose coordinator is unreachable, and then has `warnings`. With
        `topic` or `sort`, the node reads the offsets of all groups that match `search`.
      parameters:
        - $ref: "#/components/parameters/search"
        - name: topic
          in: query
          description: Only the groups with a committed offset or an assigned member in this topic. `lag`, `missed` and `committed_offsets` then count only this topic. Needs DESCRIBE on it.
          schema: {type: string}
        - {name: sort, in: query, description: "Numbers sort largest first, and null last.", schema: {type: string, enum: [name, lag, members, idle], default: name}}
        - $ref: "#/components/parameters/offset"
        - $ref: "#/components/parameters/listLimit"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/GroupList"}}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: createGroup
      summary: Create a share group as a queue with delays and dead letters
      description: |
        As `oncemq group create`, and needs the same rights. A denial names the missing one. A repeat
        finishes an interrupted request. It never moves a position, and changes neither an existing topic
        nor a setting that the group has. A consumer group's name, or a dead-letter topic or retry topic
        with unsafe settings, gets 409 UNSUITABLE_FOR_QUEUE. So does a request after which records could be
        retried twice.
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/NewGroup"}}}}
      responses:
        "200": {description: The group existed already., content: {application/json: {schema: {$ref: "#/components/schemas/CreatedGroup"}}}}
        "201": {description: Created, content: {application/json: {schema: {$ref: "#/components/schemas/CreatedGroup"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/groups/{group}:
    get:
      operationId: getGroup
      summary: A group's members, offsets and lag
      description: "`offset` pages the partitions and `member_offset` the members. `limit` applies to both."
      parameters:
        - $ref: "#/components/parameters/group"
        - $ref: "#/components/parameters/groupName"
        - $ref: "#/components/parameters/offset"
        - $ref: "#/components/parameters/limit"
        - {name: member_offset, in: query, schema: {type: integer, format: int32, minimum: 0, default: 0}}
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Group"}}}}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: deleteGroup
      summary: Delete a group and its offsets
      description: |
        Needs DELETE on the group. A group with members gets 409 NON_EMPTY_GROUP, and a retry gets
        404. The group `oncemq-mirror` gets 409 POLICY_VIOLATION while there are mirrors.
      parameters:
        - $ref: "#/components/parameters/group"
        - $ref: "#/components/parameters/groupName"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/DeletedGroup"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/groups/{group}/reset:
    post:
      operationId: resetGroup
      summary: Preview or commit new offsets for a group without members
      description: |
        The group need not exist. With members, the response is 409 NON_EMPTY_GROUP. Nothing is
        committed unless every new offset is known. To commit exactly what a preview showed, send
        its `new_offset` values as `offsets`. A share group then gets all records from these
        offsets, even those that it has accepted.
      parameters:
        - $ref: "#/components/parameters/group"
        - $ref: "#/components/parameters/groupName"
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/ResetRequest"}}}}
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Reset"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/groups/{group}/pause:
    post:
      operationId: pauseGroup
      summary: Stop the deliveries to a share group
      description: |
        As `oncemq group pause`. Needs ALTER_CONFIGS on the group, and cluster version 6. After the
        response, no partition locks a further record, so the waiting records use up no attempts. It is
        safe to repeat. A consumer group's name gets 409 INCONSISTENT_GROUP_PROTOCOL.
      parameters:
        - $ref: "#/components/parameters/group"
        - $ref: "#/components/parameters/groupName"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Pause"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/groups/{group}/resume:
    post:
      operationId: resumeGroup
      summary: Restart the deliveries to a paused share group
      description: |
        As `oncemq group resume`. Needs ALTER_CONFIGS on the group. It is safe to repeat.
      parameters:
        - $ref: "#/components/parameters/group"
        - $ref: "#/components/parameters/groupName"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Pause"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/groups/{group}/holds:
    get:
      operationId: listHeldKeys
      summary: The held keys of an ordered queue
      description: |
        A key is held once its oldest record is rejected or has failed its last attempt, until that record
        is retried or skipped. The list is sorted by topic, partition and offset, and is empty for other
        groups. Needs DESCRIBE on the group, and leaves out the topics that the caller may not describe.
        A `key` is null without READ on its topic, and if its record is deleted or cannot be read in time.
      parameters:
        - $ref: "#/components/parameters/group"
        - $ref: "#/components/parameters/groupName"
        - {name: from, in: query, description: The `next` of the previous page., schema: {type: string, example: "payments:4:17"}}
        - {name: limit, in: query, schema: {type: integer, format: int32, minimum: 1, maximum: 100, default: 100}}
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/HeldKeyPage"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/groups/{group}/dead-letters:
    get:
      operationId: listDeadLetters
      summary: A share group's failed records, and whether they have been retried or skipped
      description: |
        Needs DESCRIBE and DESCRIBE_CONFIGS on the group, and READ on its dead-letter topic. The list has
        one partition of that topic after another, each with its newest dead letter first. Their status
        also needs DESCRIBE on `retry.GROUP`, and READ on it once it is trimmed or below cluster version 6.
        Without that, the open ones are `uncertain`.
      parameters:
        - $ref: "#/components/parameters/group"
        - $ref: "#/components/parameters/groupName"
        - {name: before, in: query, description: The `next` of the previous page., schema: {type: string}}
        - $ref: "#/components/parameters/limit"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/DeadLetterPage"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/groups/{group}/retry:
    post:
      operationId: retryDeadLetters
      summary: Give failed records to a share group again
      description: |
        As `oncemq group retry`, and needs the same rights. Each dead letter is retried once, so it is
        safe to repeat the request after any error. If a selected one cannot be retried, the others
        still are, and the response is 422 NOT_RETRIED. With `all`, one without its record or its hold
        causes only a warning. Except for the positions of held keys, it always needs WRITE on `retry.GROUP`.
      parameters:
        - $ref: "#/components/parameters/group"
        - $ref: "#/components/parameters/groupName"
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/RetryRequest"}}}}
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/RetryResult"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/groups/{group}/skip:
    post:
      operationId: skipDeadLetters
      summary: Dismiss failed records of a share group
      description: |
        As `oncemq group skip`, and needs the same rights. A held key continues with its next record. It
        is safe to repeat the request after any error. If a selected record cannot be skipped, the others
        still are, and the response is 422 NOT_SKIPPED.
      parameters:
        - $ref: "#/components/parameters/group"
        - $ref: "#/components/parameters/groupName"
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/SkipRequest"}}}}
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/SkipResult"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/groups/{group}/records:
    get:
      operationId: consumeRecords
      summary: Read whole records from a consumer group's committed offsets
      description: |
        Nothing is committed. After processing the records, post `commit` to
        `/v1/groups/{group}/offsets`, even if there were none. The group need not exist. With members,
        the response is 409 NON_EMPTY_GROUP, and for a share group 409 INCONSISTENT_GROUP_PROTOCOL. It
        needs READ on the group and on the topic.

        The partitions take turns, each in offset order. A page has up to 1 MiB of records, or one
        larger record. It ends before a record in a batch that cannot be read, and once that record is
        next, the response is 422 CORRUPT_MESSAGE. While a transaction has a pending offset for the
        group, the response is 503 UNSTABLE_OFFSET_COMMIT.
      parameters:
        - $ref: "#/components/parameters/group"
        - $ref: "#/components/parameters/groupName"
        - {name: topic, in: query, required: true, schema: {type: string}}
        - $ref: "#/components/parameters/partitionFilter"
        - name: auto_offset_reset
          in: query
          description: |
            Without it, a partition that has no committed offset begins at its start, and an offset
            outside the log gets 409 OFFSET_OUT_OF_RANGE. `earliest` continues at the start in that case
            too, with a warning. `latest` is the same, unless no selected partition has an offset. Then
            it returns no records, and a `commit` with the end offsets. With `none`, a missing offset
            gets 409 NO_OFFSET_FOR_PARTITION.
          schema: {type: string, enum: [earliest, latest, none]}
        - $ref: "#/components/parameters/limit"
        - {name: wait_ms, in: query, description: How long to wait if there is no record yet., schema: {type: integer, format: int32, minimum: 0, maximum: 20000, default: 0}}
        - $ref: "#/components/parameters/isolationLevel"
        - $ref: "#/components/parameters/rawKeys"
        - name: decode
          in: query
          description: |
            Add `decoded_key` and `decoded_value`. If the registry is down when a record needs it,
            the response is 503 SCHEMA_REGISTRY_UNAVAILABLE. A node without a schema registry responds
            with 409 NO_SCHEMA_REGISTRY.
          schema: {type: boolean, default: false}
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/ConsumedRecords"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/groups/{group}/offsets:
    post:
      operationId: commitOffsets
      summary: Commit the offsets of a read
      description: |
        The request can be repeated. Nothing is committed, and the status is 409, if the group has
        members (NON_EMPTY_GROUP), if the topic was created again (UNKNOWN_TOPIC_ID), or if another
        commit or a reset has changed the offsets since the read (OFFSET_CONFLICT). The last check is no
        lock: two readers of one partition get the same records.
      parameters:
        - $ref: "#/components/parameters/group"
        - $ref: "#/components/parameters/groupName"
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/OffsetCommit"}}}}
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/CommitResult"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/transactions:
    get:
      operationId: listTransactions
      summary: Transactional IDs, by name
      description: |
        Lists the IDs on which the caller has DESCRIBE. The list lacks those whose coordinator is
        unreachable, and then has `warnings`. If the cluster has never had transactions, the response
        is 409 TRANSACTIONS_DISABLED.
      parameters:
        - $ref: "#/components/parameters/search"
        - {name: state, in: query, description: "Only IDs in these states, separated by commas.", schema: {type: string}}
        - {name: min_age_ms, in: query, description: Only transactions that have been open for at least this long. 0 selects all open ones., schema: {type: integer, format: int64, minimum: 0}}
        - {name: producer_id, in: query, description: Only the ID that has this producer ID., schema: {type: integer, format: int64, minimum: 0}}
        - $ref: "#/components/parameters/offset"
        - $ref: "#/components/parameters/limit"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/TransactionList"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/transactions/{transactional_id}:
    get:
      operationId: getTransaction
      summary: A transactional ID, and its current or last transaction
      description: Needs DESCRIBE on the transactional ID.
      parameters:
        - {name: transactional_id, in: path, required: true, schema: {type: string}}
        - {name: transactional_id, in: query, description: "The ID, if the path has `-` in its place. A path cannot carry IDs such as `..`.", schema: {type: string}}
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Transaction"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/topics:
    get:
      operationId: listTopics
      summary: Topics, with their size and lag
      description: "`bytes` needs DESCRIBE on the cluster, and the settings DESCRIBE_CONFIGS on the topic. Otherwise they are null."
      parameters:
        - $ref: "#/components/parameters/search"
        - {name: internal, in: query, description: Include internal topics such as `__consumer_offsets`., schema: {type: boolean, default: false}}
        - {name: activity, in: query, description: "Add `activity`, for which the node reads the offsets of all groups.", schema: {type: boolean, default: false}}
        - {name: sort, in: query, description: "Numbers sort largest first, and null last. `lag` implies `activity`.", schema: {type: string, enum: [name, bytes, lag], default: name}}
        - $ref: "#/components/parameters/offset"
        - $ref: "#/components/parameters/listLimit"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/TopicList"}}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: createTopic
      summary: Create a topic
      description: A retry gets 409 TOPIC_ALREADY_EXISTS. After 503 or 504 the topic may still be created.
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/NewTopic"}}}}
      responses:
        "201": {description: Created, content: {application/json: {schema: {$ref: "#/components/schemas/CreatedTopic"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/topics/{topic}:
    parameters:
      - $ref: "#/components/parameters/topic"
    get:
      operationId: getTopic
      summary: A topic and its partitions
      parameters:
        - $ref: "#/components/parameters/offset"
        - $ref: "#/components/parameters/limit"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Topic"}}}}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: deleteTopic
      summary: Delete a topic and its records
      description: A retry gets 404. With `topic_id`, it cannot delete a topic that was recreated meanwhile.
      parameters:
        - {name: topic_id, in: query, description: Delete the topic only if it has this ID., schema: {type: string}}
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/DeletedTopic"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/topics/{topic}/configs:
    parameters:
      - $ref: "#/components/parameters/topic"
    get:
      operationId: getTopicConfigs
      summary: All settings of a topic
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Configs"}}}}
        default: {$ref: "#/components/responses/Error"}
    patch:
      operationId: alterTopicConfigs
      summary: Set settings, or revert them to their defaults
      description: |
        With any `dedup.by` but `none`, the topic rejects transactional producers. Unlike the console
        and `oncemq topic alter`, this route does not look for them first.
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/ConfigChange"}}}}
      responses:
        "200": {description: The settings afterward, content: {application/json: {schema: {$ref: "#/components/schemas/Configs"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/topics/{topic}/producers:
    get:
      operationId: listProducers
      summary: The producer state of a topic's partitions
      description: Needs READ on the topic. Sorted by partition and producer ID. `total` leaves out the partitions in `warnings`.
      parameters:
        - $ref: "#/components/parameters/topic"
        - $ref: "#/components/parameters/partitionFilter"
        - $ref: "#/components/parameters/offset"
        - $ref: "#/components/parameters/limit"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/ProducerList"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/topics/{topic}/idempotency-keys:
    get:
      operationId: lookUpKey
      summary: Where the record with an idempotency key is stored
      description: |
        Needs READ on the topic, and `dedup.by=header` or `key`. `holders` is empty only if every
        partition has responded. The key may still have expired or be in flight, so send its record
        again only with the same key. If a partition is unavailable, the response has the other
        holders and `warnings`, or else the status 503 after 15 seconds, or sooner on a busy node.
      parameters:
        - $ref: "#/components/parameters/topic"
        - {name: key, in: query, required: true, description: "Any bytes, percent-encoded. Write `+` as `%2B`.", schema: {type: string}}
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/KeyHolders"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/topics/{topic}/conflicts:
    get:
      operationId: listConflicts
      summary: The conflicts of a topic, oldest first
      description: |
        Needs READ on the topic. A record that has a known idempotency key and another payload is kept,
        unless the topic has `dedup.conflict=drop`. A page has up to 128 KiB of keys, values and
        headers, and a larger record is truncated.
      parameters:
        - $ref: "#/components/parameters/topic"
        - {name: key, in: query, description: Only the conflicts with this idempotency key., schema: {type: string}}
        - {name: from, in: query, description: "The `next` of the previous page.", schema: {type: integer, format: int64, minimum: 0}}
        - {name: since, in: query, description: "The earliest `received`.", schema: {type: integer, format: int64, minimum: 0}}
        - $ref: "#/components/parameters/limit"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/ConflictPage"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/topics/{topic}/conflicts/{position}:
    get:
      operationId: getConflict
      summary: One conflict, with up to 2 MiB of keys, value and headers
      description: Needs READ on the topic. Unlike in the list, a conflict that is not truncated has `decoded_key` and `decoded_value`, with up to 1 MiB each.
      parameters:
        - $ref: "#/components/parameters/topic"
        - $ref: "#/components/parameters/position"
        - $ref: "#/components/parameters/rawKeys"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Conflict"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/topics/{topic}/conflicts/{position}/resend:
    post:
      operationId: resendConflict
      summary: Store a conflict under a new idempotency key
      description: |
        Needs READ and WRITE on the topic. A repeat with the same new key stores the record once,
        so retry after any 5xx. If the conflict is older than `dedup.window.ms` or than a change of
        `dedup.by` or `dedup.header`, the topic may have forgotten an earlier resend, and the request
        needs `force`. So does a rejected conflict, which its sender may have sent again under a new key.
        The record keeps its partition unless the topic has `dedup.by=key`, and gets
        the current time and the old key in the header `oncemq.resent.from`. The conflict stays.

        Nothing is stored after DEAD_LETTER_NOT_FOUND (404), DEAD_LETTER_TRUNCATED (422),
        IDEMPOTENCY_KEY_IGNORED (422), IDEMPOTENCY_KEY_CONFLICT (422: the new key belongs to another
        payload), MAY_BE_RESENT or CONFLICT_REJECTED (409: `force` is needed) and ALREADY_STORED (409: the topic has this very record under the old key).
      parameters:
        - $ref: "#/components/parameters/topic"
        - $ref: "#/components/parameters/position"
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/ResendRequest"}}}}
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/ResentRecord"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/topics/{topic}/records:
    parameters:
      - $ref: "#/components/parameters/topic"
    get:
      operationId: readRecords
      summary: Read records, with keys and values cut to a preview
      description: |
        Without `partition`, the first 256 partitions are merged by timestamp. `from` is `start` by
        default. Its `-N` counts the records of all those partitions together, up to 1000. Transaction
        markers are never returned. A cursor does not include `isolation_level` or `raw_keys`, so
        repeat those.
      parameters:
        - $ref: "#/components/parameters/partitionFilter"
        - {name: from, in: query, schema: {$ref: "#/components/schemas/Position"}}
        - {name: cursor, in: query, description: Continue after an earlier response. Excludes `from`., schema: {type: string}}
        - $ref: "#/components/parameters/limit"
        - {name: wait_ms, in: query, description: How long to wait if there is no record yet., schema: {type: integer, format: int32, minimum: 0, maximum: 20000, default: 0}}
        - $ref: "#/components/parameters/isolationLevel"
        - $ref: "#/components/parameters/rawKeys"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/RecordList"}}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: produceRecord
      summary: Produce one record
      description: |
        The response is 200 only after an acknowledgment with acks=all. The record is then stored,
        unless `duplicate` is true. Of the errors, only OUTCOME_UNKNOWN (504) means that the record may
        be stored. Retry that and NOT_STORED (503). Without an idempotency key, a retry after 504 can
        store a second copy.
      parameters:
        - name: Idempotency-Key
          in: header
          description: |
            Makes a retry safe: to any partition with `dedup.scope=topic`, and otherwise to the same
            one. The topic needs `dedup.by=header`, or
            `dedup.by=key` and an equal record key. The header has up to 1024 printable ASCII
            characters, bare or as a quoted string. A comma needs the quotes.
          schema: {type: string}
        - $ref: "#/components/parameters/keepPartitions"
        - $ref: "#/components/parameters/valueSubject"
        - $ref: "#/components/parameters/valueVersion"
        - $ref: "#/components/parameters/valueMessage"
        - $ref: "#/components/parameters/keySubject"
        - $ref: "#/components/parameters/keyVersion"
        - $ref: "#/components/parameters/keyMessage"
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/NewRecord"}}}}
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/ProducedRecord"}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/topics/{topic}/records/batch:
    parameters:
      - $ref: "#/components/parameters/topic"
    post:
      operationId: produceBatch
      summary: Produce a batch of records, each with its own result
      description: |
        The body is a JSON object, or JSON Lines with one record on each line that is not blank. It
        has up to 50,000 records and 8 MiB. A malformed body stores nothing, and the error names the
        line or index. The header `Idempotency-Key` is an error: each record has its own key.
        The output of `oncemq consume --json` and the download of a search are valid JSON Lines.

        A batch is not atomic. The status is 200 only if every record is stored or a duplicate.
        Otherwise the error is BATCH_INCOMPLETE, and `results` says what became of each record. With
        503 and 504, sending the whole body again can help, and stores no record twice. With 422,
        send only the failed records again; one with OUTCOME_UNKNOWN and no idempotency key may then
        be stored twice. An error of the API without `results` means that nothing was stored.

        A batch that is still making progress after 25 seconds ends with 422, because the whole body
        would take as long again.

        The records of one partition are stored in request order. A record that is rejected for its
        own content does not affect records with other idempotency keys. After NOT_STORED or
        OUTCOME_UNKNOWN, no later record of that partition is stored, unless the failed record is a
        duplicate. Records without a partition, a key and an idempotency key all go to one partition.
      parameters:
        - $ref: "#/components/parameters/keepPartitions"
        - $ref: "#/components/parameters/valueSubject"
        - $ref: "#/components/parameters/valueVersion"
        - $ref: "#/components/parameters/valueMessage"
        - $ref: "#/components/parameters/keySubject"
        - $ref: "#/components/parameters/keyVersion"
        - $ref: "#/components/parameters/keyMessage"
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/NewBatch"}}
          application/x-ndjson: {schema: {type: string, format: binary}}
          application/jsonl: {schema: {type: string, format: binary}}
      responses:
        "200": {description: Every record is stored or a duplicate., content: {application/json: {schema: {$ref: "#/components/schemas/ProducedBatch"}}}}
        "422": {$ref: "#/components/responses/BatchError"}
        "503": {$ref: "#/components/responses/BatchError"}
        "504": {$ref: "#/components/responses/BatchError"}
        default: {$ref: "#/components/responses/Error"}

  /v1/topics/{topic}/search:
    parameters:
      - $ref: "#/components/parameters/topic"
    get:
      operationId: searchRecords
      summary: Search records by key, header, text or JSON field
      description: |
        One request searches for about a second, or until it has `limit` matches. Repeat it with the
        same parameters and the new `cursor` until that is null, even after a response without
        records. To cancel, stop asking. All conditions must hold. Keys and values in the schema
        registry's wire format are matched as decoded.

        The first request fixes relative times, the set of partitions and their ends. A partition
        beyond the first 256, or one whose leader is down, ends where it does when the search gets
        to it.

        A partition that cannot be searched now keeps its position and is named in `delays`. If only
        such partitions are left, the response is 503 `SEARCH_STALLED`, and the cursor stays valid.
      parameters:
        - $ref: "#/components/parameters/searchKey"
        - $ref: "#/components/parameters/searchHeader"
        - $ref: "#/components/parameters/searchText"
        - $ref: "#/components/parameters/searchField"
        - $ref: "#/components/parameters/searchIgnoreCase"
        - $ref: "#/components/parameters/partitionFilter"
        - $ref: "#/components/parameters/searchFrom"
        - $ref: "#/components/parameters/searchTo"
        - $ref: "#/components/parameters/isolationLevel"
        - $ref: "#/components/parameters/rawKeys"
        - $ref: "#/components/parameters/limit"
        - {name: cursor, in: query, description: Continue after an earlier response. Only `limit` may differ., schema: {type: string}}
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/SearchPage"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/topics/{topic}/search/download:
    parameters:
      - $ref: "#/components/parameters/topic"
    get:
      operationId: downloadMatches
      summary: All matches of a search, whole, as JSON Lines
      description: |
        Each line is a record as `oncemq consume --json` prints it. If a part of the range could not
        be examined, the last line is `{"unexamined": N, "warnings": [...]}` instead. If the search
        fails midway, the last line is an Error and the connection is closed before the body has
        ended, so that curl and browsers report a failure.
      parameters:
        - $ref: "#/components/parameters/searchKey"
        - $ref: "#/components/parameters/searchHeader"
        - $ref: "#/components/parameters/searchText"
        - $ref: "#/components/parameters/searchField"
        - $ref: "#/components/parameters/searchIgnoreCase"
        - $ref: "#/components/parameters/partitionFilter"
        - $ref: "#/components/parameters/searchFrom"
        - $ref: "#/components/parameters/searchTo"
        - $ref: "#/components/parameters/isolationLevel"
        - $ref: "#/components/parameters/rawKeys"
      responses:
        "200": {description: OK, content: {application/x-ndjson: {schema: {type: string, format: binary}}}}
        default: {$ref: "#/components/responses/Error"}

  /v1/topics/{topic}/partitions/{partition}/records/{offset}/value:
    get:
      operationId: getRecordValue
      summary: The whole value of a record, as an attachment
      parameters:
        - $ref: "#/components/parameters/topic"
        - {name: partition, in: path, required: true, schema: {type: integer, format: int32, minimum: 0}}
        - {name: offset, in: path, required: true, schema: {type: integer, format: int64, minimum: 0}}
        - $ref: "#/components/parameters/isolationLevel"
        - name: decode
          in: query
          description: |
            Return the value as JSON, decoded with the schema registry. A value that is not in the wire
            format or does not fit its schema gets 422 NOT_DECODABLE. The response is 503
            SCHEMA_REGISTRY_UNAVAILABLE if the registry is down, and 409 NO_SCHEMA_REGISTRY on a
            node without a schema registry.
          schema: {type: boolean, default: false}
      responses:
        "200": {description: OK, content: {application/octet-stream: {schema: {type: string, format: binary}}, application/json: {schema: {nullable: true}}}}
        "204": {description: The value is null.}
        default: {$ref: "#/components/responses/Error"}

components:
  securitySchemes:
    basic: {type: http, scheme: basic, description: The password of a local user.}
    bearer: {type: http, scheme: bearer, bearerFormat: JWT, description: A token that a Kafka listener accepts.}

  parameters:
    offset: {name: offset, in: query, description: Items to skip., schema: {type: integer, format: int32, minimum: 0, default: 0}}
    limit: {name: limit, in: query, schema: {type: integer, format: int32, minimum: 1, maximum: 1000, default: 100}}
    listLimit: {name: limit, in: query, schema: {type: integer, format: int32, minimum: 1, maximum: 20000, default: 100}}
    search: {name: search, in: query, description: "Part of the name, in any case.", schema: {type: string}}
    principal: {name: principal, in: query, description: "Only this principal. A name without a colon stands for `User:NAME`.", schema: {type: string}}
    topic: {name: topic, in: path, required: true, schema: {type: string}}
    partitionFilter: {name: partition, in: query, description: Only this partition., schema: {type: integer, format: int32, minimum: 0}}
    searchKey: {name: key, in: query, description: The whole key., allowEmptyValue: true, schema: {type: string}}
    searchHeader: {name: header, in: query, description: "`NAME` or `NAME=VALUE`. The header of the idempotency key is found in any case if the topic accepts that. It may be repeated.", schema: {type: array, maxItems: 32, items: {type: string}}}
    searchText: {name: text, in: query, description: "A part of the key, the value or a header's value.", schema: {type: string}}
    searchIgnoreCase: {name: ignore_case, in: query, description: Ignore case in the names and values of all conditions., schema: {type: boolean, default: false}}
    searchField:
      name: field
      in: query
      description: '`PATH=VALUE` in a JSON value, such as `customer.id=7`, which matches 7 and "7", also within arrays. PATH has no leading `.` or `$.`, and no array index. `<`, `<=`, `>` and `>=` compare with a number, an RFC 3339 time or a date, as in `amount>=400`. A date is a whole day, and without a zone both are in UTC. A field of another kind makes its record unexamined. It may be repeated.'
      schema: {type: array, maxItems: 32, items: {type: string}}
    searchFrom:
      name: from
      in: query
      description: The start of the range, by default `start`. A time is compared with the timestamp of each record. `-N` counts in up to 256 partitions together.
      schema: {$ref: "#/components/schemas/Position"}
    searchTo:
      name: to
      in: query
      description: The exclusive end of the range, by default `end`. `e@TIME` is the same as `s@TIME`. With a time, the partitions are still read to their ends, because timestamps can be in any order.
      schema: {$ref: "#/components/schemas/Position"}
    position: {name: position, in: path, required: true, description: "The `position` of a conflict.", schema: {type: integer, format: int64, minimum: 0}}
    keepPartitions: {name: keep_partitions, in: query, description: "Whether `partition` also counts in a record with an `offset`, which was read from a topic.", schema: {type: boolean, default: false}}
    valueSubject:
      name: value_subject
      in: query
      description: |
        Encodes each value with this subject's Avro or Protobuf schema, in Confluent's wire format. The
        value is JSON or a string with JSON, in the form that reads show. Null stays null. If one record
        does not fit, or has a number that would be rounded or is ambiguous, the status is 400 and
        nothing is stored. The same holds if the schema's `ruleSet` has an enabled rule for writing. Each
        request asks the node's schema registry, so send many records in one batch.
      schema: {type: string}
    valueVersion: {name: value_version, in: query, description: "The subject's version, by default the latest. Set it with idempotency keys, because a retry with a newer schema is a conflict.", schema: {type: integer, format: int32, minimum: 1}}
    valueMessage: {name: value_message, in: query, description: "The name of the Protobuf message, by default the first.", schema: {type: string}}
    keySubject: {name: key_subject, in: query, description: "As `value_subject`, for record keys.", schema: {type: string}}
    keyVersion: {name: key_version, in: query, description: "As `value_version`.", schema: {type: integer, format: int32, minimum: 1}}
    keyMessage: {name: key_message, in: query, description: "As `value_message`.", schema: {type: string}}
    rawKeys: {name: raw_keys, in: query, description: "Never decode record keys, because they have no schema. Binary keys can resemble the wire format, as those of Kafka's `LongSerializer` do from 2^24 on.", schema: {type: boolean, default: false}}
    isolationLevel:
      name: isolation_level
      in: query
      description: By default, aborted records are left out, and a partition ends where its oldest open transaction begins.
      schema: {type: string, enum: [read_committed, read_uncommitted], default: read_committed}
    group: {name: group, in: path, required: true, schema: {type: string}}
    groupName:
      name: group
      in: query
      description: The name, if the path has `-` in its place. A path cannot carry names such as `..`.
      allowEmptyValue: true
      schema: {type: string}

  responses:
    Error:
      description: An error. With 429 and 503, `Retry-After` gives the seconds to wait.
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    BatchError:
      description: An error, with the result of each record if any was sent. With 503, `Retry-After` gives the seconds to wait.
      content: {application/json: {schema: {$ref: "#/components/schemas/IncompleteBatch"}}}

  schemas:
    Error:
      type: object
      required: [error]
      properties:
        error:
          type: object
          required: [code, message]
          properties:
            code: {type: string, description: Kafka's error name where one fits., example: TOPIC_AUTHORIZATION_FAILED}
            message: {type: string, description: The wording may change.}
    Warnings: {type: array, items: {type: string}, description: An array of strings that say what is missing. It is present only if the result is partial.}
    Total: {type: integer, format: int32, description: The number of items on all pages.}
    LastStableOffset: {type: integer, format: int64, description: The offset at which an open transaction holds `read_committed` consumers. It is present only if it is below `end_offset`.}
    NodeIDs: {type: array, items: {type: integer, format: int32}}
    NodeIDsOrNull: {type: array, items: {type: integer, format: int32}, nullable: true}
    Position:
      type: string
      description: |
        `start`, `end`, an offset, `-N` for the last N records, or `s@TIME`. TIME is Unix
        milliseconds, RFC 3339, or a duration before now such as `-15m` or `-1d`. A search rejects
        a time without a zone. Other routes read it in the zone of the node that responds.

    # Cluster

    Session:
      type: object
      required: [principal, node, version, cluster_id]
      properties:
        principal: {type: string, example: "User:ANONYMOUS"}
        node: {type: integer, format: int32}
        version: {type: string}
        cluster_id: {type: string}
        transactions: {type: boolean, nullable: true, description: "Whether transactions are turned on, or have been used before."}
        schema_registry: {type: boolean, description: "Whether this node has a schema registry, with which it decodes records."}
        earlier_defaults: {type: boolean, description: "False if a new topic gets the defaults of cluster version 6, with which `dedup.by=header` alone is safe."}
    ListenerList:
      type: object
      required: [listeners]
      properties:
        listeners: {type: array, items: {$ref: "#/components/schemas/Listener"}}
    Listener:
      type: object
      description: A Kafka listener, with the security settings that it has on the node that responds.
      required: [name, bootstrap_servers, security_protocol, sasl_mechanisms, client_certificate]
      properties:
        name: {type: string, example: default}
        bootstrap_servers: {type: array, items: {type: string}, description: "The advertised HOST:PORT of each node that has the listener."}
        security_protocol: {type: string, enum: [PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL]}
        sasl_mechanisms: {type: array, items: {type: string}}
        client_certificate: {type: boolean, description: Whether clients need a TLS certificate.}
    Cluster:
      type: object
      required: [cluster_id, cluster_version, reported_by, current, nodes, metadata_quorum, partition_count, leaderless,
        under_replicated, moving, waiting_for_space, affected, bytes_left, partitions, total]
      properties:
        cluster_id: {type: string}
        cluster_version: {type: integer, format: int32}
        reported_by: {type: integer, format: int32}
        current: {type: boolean, description: "False if no majority confirmed the metadata, so that all else may be outdated."}
        nodes: {type: array, items: {$ref: "#/components/schemas/Node"}}
        metadata_quorum: {$ref: "#/components/schemas/Quorum"}
        partition_count: {type: integer, format: int32}
        leaderless: {type: integer, format: int32}
        under_replicated: {type: integer, format: int32}
        moving: {type: integer, format: int32}
        waiting_for_space: {type: integer, format: int32, description: Partitions of which a copy waits for disk space.}
        affected: {type: integer, format: int32, description: "Partitions that are leaderless, under-replicated or moving."}
        bytes_left: {type: integer, format: int64, description: What all moves have yet to copy.}
        partitions: {type: array, items: {$ref: "#/components/schemas/AffectedPartition"}}
        total: {type: integer, format: int32, description: "The affected partitions that can be listed, at most 10,000."}
    Node:
      type: object
      required: [node, address, peer_address, rack, state, up, max_cluster_version, replicas, leaders, sole_leaders, free_bytes, disk_full,
        out_of_inodes, disk_usage, waits_for]
      properties:
        node: {type: integer, format: int32}
        address: {type: string}
        peer_address: {type: string}
        rack: {type: string}
        state: {type: string, enum: [active, drained, decommissioning, removed]}
        up: {type: boolean}
        max_cluster_version: {type: integer, format: int32, nullable: true}
        replicas: {type: integer, format: int32}
        leaders: {type: integer, format: int32}
        sole_leaders: {type: integer, format: int32, description: Led partitions that no other active node has a replica of.}
        free_bytes: {type: integer, format: int64, nullable: true}
        disk_full: {type: boolean, description: Whether it rejects new batches for lack of space.}
        out_of_inodes: {type: boolean, description: Whether it cannot create files for lack of inodes.}
        disk_usage: {$ref: "#/components/schemas/DiskUsage"}
        waits_for: {type: string, description: "What holds up its decommission, or empty."}
    DiskUsage:
      type: object
      nullable: true
      description: The forecast for a node's disk. Null if the node is down or runs an earlier release.
      required: [observed_ms, growth_bytes_per_day, full_in_ms, filling, topics]
      properties:
        observed_ms: {type: integer, format: int64, description: "The time over which the rates were measured: about a day, or since the node's start."}
        growth_bytes_per_day: {type: integer, format: int64, nullable: true, description: The rate at which free space is taken. Null in the first minute.}
        full_in_ms: {type: integer, format: int64, nullable: true, description: "The time until the node rejects new batches at that rate, if that is within 100 years."}
        filling: {type: boolean, description: "Whether that is within 7 days, by at least an hour of observation."}
        topics: {type: array, items: {$ref: "#/components/schemas/TopicUsage"}, description: "The five largest and the five fastest growing topics, the largest first."}
    TopicUsage:
      type: object
      required: [topic, bytes, growth_bytes_per_day]
      properties:
        topic: {type: string}
        bytes: {type: integer, format: int64, description: The size of its replicas on the node.}
        growth_bytes_per_day: {type: integer, format: int64, description: "Negative if they shrink, and 0 while it is unknown."}
    Quorum:
      type: object
      required: [leader, term, applied_index, moving, members]
      properties:
        leader: {type: integer, format: int32, nullable: true}
        term: {type: integer, format: int64}
        applied_index: {type: integer, format: int64}
        moving: {type: boolean}
        members:
          type: array
          items:
            type: object
            required: [node, voter, match_index, silent_ms, behind_ms]
            properties:
              node: {type: integer, format: int32}
              voter: {type: boolean}
              match_index: {type: integer, format: int64, nullable: true}
              silent_ms: {type: integer, format: int64, nullable: true}
              behind_ms: {type: integer, format: int64, nullable: true}
    AffectedPartition:
      type: object
      required: [topic, partition, leader, replicas, in_sync_replicas, adding_replicas, removing_replicas, rebuilding_replicas,
        corrupt_replicas, bytes_left, bytes_total, waits_for]
      properties:
        topic: {type: string}
        partition: {type: integer, format: int32}
        leader: {type: integer, format: int32, nullable: true}
        replicas: {$ref: "#/components/schemas/NodeIDs"}
        in_sync_replicas: {$ref: "#/components/schemas/NodeIDsOrNull"}
        adding_replicas: {$ref: "#/components/schemas/NodeIDs"}
        removing_replicas: {$ref: "#/components/schemas/NodeIDs"}
        rebuilding_replicas: {type: array, items: {type: integer, format: int32}, description: Those of `adding_replicas` that replace a replica on the same node.}
        corrupt_replicas: {$ref: "#/components/schemas/NodeIDs"}
        bytes_left: {type: integer, format: int64, nullable: true, description: What the new replicas have yet to copy. Null without a move.}
        bytes_total: {type: integer, format: int64, nullable: true, description: "What they copy in all, at least `bytes_left`."}
        waits_for: {type: string, description: What must happen next.}
    Stats:
      type: object
      required: [nodes]
      properties:
        nodes: {type: array, items: {$ref: "#/components/schemas/NodeStats"}}
        warnings: {$ref: "#/components/schemas/Warnings"}
    NodeStats:
      type: object
      description: All but `node` is null if the node did not respond.
      required: [node, time_ms, started_ms, stored_records, stored_bytes, fetched_records, fetched_bytes, produce_latency, duplicates, conflicts, repairs]
      properties:
        node: {type: integer, format: int32}
        time_ms: {type: integer, format: int64, nullable: true, description: "When the counters were read, by the node's clock."}
        started_ms: {type: integer, format: int64, nullable: true, description: When the node started to count.}
        stored_records: {type: integer, format: int64, nullable: true, description: "As the leader, without duplicates."}
        stored_bytes: {type: integer, format: int64, nullable: true}
        fetched_records: {type: integer, format: int64, nullable: true}
        fetched_bytes: {type: integer, format: int64, nullable: true}
        produce_latency:
          type: object
          nullable: true
          required: [count, buckets]
          properties:
            count: {type: integer, format: int64, description: All Produce requests.}
            buckets:
              type: array
              description: Ascending and cumulative. Each counts the requests that took at most `le_ms`.
              items:
                type: object
                required: [le_ms, count]
                properties: {le_ms: {type: number}, count: {type: integer, format: int64}}
        duplicates:
          type: array
          nullable: true
          description: What was acknowledged without being stored.
          items:
            type: object
            required: [cause, batches, records]
            properties:
              cause:
                type: string
                description: |
                  `in_window` is a retry of one of a producer's last five batches,
                  `before_leader_change` an older retry after a failover, and `known_keys` a known
                  idempotency key, even with another payload.
              batches: {type: integer, format: int64, description: Batches of which no record was stored.}
              records: {type: integer, format: int64}
        conflicts:
          type: object
          nullable: true
          description: What had a known idempotency key and another payload.
          required: [dropped_records, rejected_batches]
          properties:
            dropped_records: {type: integer, format: int64, description: "Whether or not `__dedup_conflicts` has them. They are among the `records` of `known_keys`."}
            rejected_batches: {type: integer, format: int64, description: "With `dedup.conflict=reject`."}
        repairs:
          type: object
          nullable: true
          required: [patched_ranges, patched_snapshots, rebuilt_replicas]
          properties:
            patched_ranges: {type: integer, format: int64}
            patched_snapshots: {type: integer, format: int64}
            rebuilt_replicas: {type: integer, format: int64}
    CheckList:
      type: object
      required: [checks]
      properties:
        checks: {type: array, items: {$ref: "#/components/schemas/Check"}}
    Check:
      type: object
      required: [check, status, scope, skipped_topics, findings, total, not_checked]
      properties:
        check: {type: string, description: "The name of the check, such as `replicas`."}
        status:
          type: string
          description: "`not_checked` means that there is no finding, but something could not be examined."
          enum: [ok, failed, not_checked, skipped]
        scope: {type: string, description: "What the check has examined, such as `3 topics`, or why it was skipped."}
        skipped_topics: {type: integer, format: int32, description: The number of topics that the selection has kept from this check.}
        findings: {type: array, items: {$ref: "#/components/schemas/Finding"}}
        total: {type: integer, format: int32, description: The number of all findings of this check.}
        not_checked: {type: array, items: {type: string}, description: "What could not be examined, and why. A failed check can have entries too."}
    Finding:
      type: object
      required: [kind, name, problem, risk, fix]
      properties:
        kind: {type: string, enum: [cluster, node, topic, group]}
        name: {type: string, description: "The node's ID or the subject's name, or empty for the cluster."}
        problem: {type: string, description: What was found.}
        risk: {type: string, description: What can happen because of it.}
        fix: {type: string, description: What to do.}
        command: {type: string, description: "The shell command for the fix, if there is one."}
    SettingList:
      type: object
      required: [nodes, settings]
      properties:
        nodes: {type: array, items: {type: integer, format: int32}, description: The nodes that responded. The others are in `warnings`.}
        settings: {type: array, items: {$ref: "#/components/schemas/Setting"}}
        warnings: {$ref: "#/components/schemas/Warnings"}
    Setting:
      type: object
      required: [name, documentation, read_only, no_effect, differs, values]
      properties:
        name: {type: string}
        documentation: {type: string, nullable: true}
        read_only: {type: boolean, description: A change needs a restart.}
        no_effect: {type: boolean, description: "The setting exists only for compatibility with Kafka, and `documentation` says why."}
        differs: {type: boolean, description: "The nodes have different values. It is never true for a node's ID, rack, addresses or directory."}
        values:
          type: array
          description: A node of an older release may lack the setting.
          items:
            type: object
            required: [node, value, source]
            properties:
              node: {type: integer, format: int32}
              value: {type: string, nullable: true, description: Null if it is unset.}
              source:
                type: string
                description: "`STATIC_BROKER_CONFIG` is a flag, a variable or the file, or a value that the node has derived from its machine or cluster."
                enum: [DEFAULT_CONFIG, STATIC_BROKER_CONFIG, DYNAMIC_DEFAULT_BROKER_CONFIG, DYNAMIC_BROKER_CONFIG]

    # Access

    DenialList:
      type: object
      required: [denials, total, principals, truncated]
      properties:
        denials: {type: array, items: {$ref: "#/components/schemas/Denial"}}
        total: {$ref: "#/components/schemas/Total"}
        principals: {type: array, items: {$ref: "#/components/schemas/DeniedPrincipal"}, description: "The 20 principals that were denied last, from all pages."}
        truncated: {type: boolean, description: Whether a node has dropped denials to stay within its limits. The clients with the most lose their oldest.}
        warnings: {$ref: "#/components/schemas/Warnings"}
    DeniedPrincipal:
      type: object
      required: [principal, denials]
      properties:
        principal: {type: string}
        denials: {type: integer, format: int32, description: The number of its items in the list.}
    Denial:
      type: object
      description: An attempt that was denied or a login that failed, with its repetitions.
      required: [id, principal, address, listener, action, name, inexact, audit_only, probe, count, first_ms, last_ms, reason,
        explanation, needs_allow, nodes, remedies]
      properties:
        id: {type: string, description: The same for all repetitions.}
        principal: {type: string, description: "Empty for a failed login under a name that neither a user nor an ACL has, since that could be a password."}
        address: {type: string, description: The client's IP address.}
        listener: {type: string}
        action: {type: string, description: "The Kafka API, or the mechanism of a login.", example: Produce}
        operation: {type: string, description: The ACL operation that was needed. It is absent if no ACL can allow the attempt., example: WRITE}
        resource_type: {type: string, description: It is absent if the ACLs were not asked., example: TOPIC}
        name: {type: string, description: "The resource's name, or a producer ID."}
        inexact: {type: boolean, description: "Whether the name or the principal was too long or not UTF-8, and is shown changed."}
        audit_only: {type: boolean, description: "Whether the attempt was allowed, because the ACL mode was `audit`."}
        probe: {type: boolean, description: "Whether the request is of a kind that the console and the commands send on their own."}
        count: {type: integer, format: int64}
        first_ms: {type: integer, format: int64, description: Unix milliseconds.}
        last_ms: {type: integer, format: int64, description: Unix milliseconds.}
        reason:
          type: string
          enum: [deny_acl, no_allow_acl, super_user_only, allowed_now, producer_id, login_failed]
          description: The first four follow the current ACLs, not those at the time of the attempt.
        explanation: {type: string, description: The reason in words. The wording may change.}
        deny_acls: {type: array, items: {$ref: "#/components/schemas/ACL"}, description: The first five ACLs that deny the attempt.}
        needs_allow: {type: boolean, description: "Whether an ALLOW ACL is missing, whether or not a DENY ACL matches."}
        also_denied: {type: array, items: {type: string}, description: "For a denied DESCRIBE, those of READ and WRITE that an ACL outside `deny_acls` denies on the resource."}
        nodes: {$ref: "#/components/schemas/NodeIDs"}
        remedies: {type: array, items: {$ref: "#/components/schemas/Remedy"}, description: "The commands that would permit the attempt. There is none for a name that a command cannot carry exactly, such as `*`."}
    Remedy:
      type: object
      required: [purpose, command]
      properties:
        purpose: {type: string}
        command: {type: string, description: Quoted for a POSIX shell., example: "oncemq acl allow User:app --operation write --topic payments"}
    ACLMode:
      type: object
      required: [mode, acls, principal, super_user]
      properties:
        mode: {type: string, enum: ["off", audit, enforce]}
        acls: {type: integer, format: int32, description: The number of ACLs.}
        principal: {type: string, description: The caller.}
        super_user: {type: boolean, description: Whether the caller is a super user.}
        super_users: {type: array, items: {type: string}, description: "The first admin, and the `super.users` of the node that responds. It is absent if there are none."}
    ACLList:
      type: object
      required: [acls, total]
      properties:
        acls: {type: array, items: {$ref: "#/components/schemas/ACL"}}
        total: {$ref: "#/components/schemas/Total"}
    ACL:
      type: object
      required: [principal, permission, operation, resource_type, pattern_type, name, host]
      properties:
        principal: {type: string, example: "User:app"}
        permission: {type: string, enum: [ALLOW, DENY]}
        operation: {type: string, example: WRITE}
        resource_type: {type: string, example: TOPIC}
        pattern_type: {type: string, enum: [LITERAL, PREFIXED]}
        name: {type: string, description: "The resource's name or prefix, or `*` for all."}
        host: {type: string, description: "An IP address, a CIDR range, or `*` for all."}
    UserList:
      type: object
      required: [users, total]
      properties:
        users: {type: array, items: {$ref: "#/components/schemas/User"}}
        total: {$ref: "#/components/schemas/Total"}
    User:
      type: object
      required: [user, mechanisms]
      properties:
        user: {type: string}
        mechanisms: {type: array, items: {type: string}, description: The SCRAM mechanisms that have a password. PLAIN works with any of them.}
    QuotaList:
      type: object
      required: [quotas, total]
      properties:
        quotas: {type: array, items: {$ref: "#/components/schemas/EntityQuotas"}}
        total: {$ref: "#/components/schemas/Total"}
    EntityQuotas:
      type: object
      required: [entity, quotas]
      properties:
        entity: {type: object, additionalProperties: {type: string, nullable: true}, description: "The names under `user`, `client-id` and `ip`. Null stands for the default."}
        quotas: {type: object, additionalProperties: {type: number}, description: "The rates per second and node, by keys such as `producer_byte_rate`."}

    # Consumer groups and share groups

    GroupList:
      type: object
      required: [groups, total]
      properties:
        groups:
          type: array
          items:
            type: object
            required: [group, state, type, protocol_type, member_count, idle_ms, lag, missed, committed_offsets]
            properties:
              group: {type: string}
              state: {type: string, example: Stable}
              type: {type: string, example: classic}
              protocol_type: {type: string}
              member_count: {type: integer, format: int32, nullable: true}
              idle_ms: {$ref: "#/components/schemas/Idle"}
              lag: {type: integer, format: int64, nullable: true, description: Also null if nothing is committed.}
              missed: {type: integer, format: int64, nullable: true, description: Records that were deleted before the group committed them.}
              locked: {$ref: "#/components/schemas/Locked"}
              waiting_dead_letters: {$ref: "#/components/schemas/WaitingDeadLetters"}
              open_dead_letters: {$ref: "#/components/schemas/OpenDeadLetters"}
              open_dead_letters_unknown: {$ref: "#/components/schemas/OpenDeadLettersUnknown"}
              delayed: {$ref: "#/components/schemas/Delayed"}
              held_keys: {$ref: "#/components/schemas/HeldKeys"}
              stopped_partitions: {$ref: "#/components/schemas/StoppedPartitions"}
              hidden_topics: {$ref: "#/components/schemas/HiddenTopics"}
              committed_offsets: {$ref: "#/components/schemas/OffsetSum"}
        total: {$ref: "#/components/schemas/Total"}
        hidden_groups: {type: boolean, description: "Present and true if groups were left out that the caller may not describe, whatever their names and topics."}
        warnings: {$ref: "#/components/schemas/Warnings"}
    Idle: {type: integer, format: int64, nullable: true, description: "How long a consumer group has had no member and no commit, in milliseconds. Null for a share group, and below cluster version 6."}
    Locked: {type: integer, format: int64, description: "Only for a share group, if it is known. The part of the lag that is locked to members."}
    WaitingDeadLetters: {type: integer, format: int64, description: "Only for a share group, if it is known. The part of the lag that has failed, and waits for its dead letters."}
    OpenDeadLetters: {type: integer, format: int64, description: "A share group's dead letters that are neither retried nor skipped, from all its topics. They are no part of the lag. Absent without a dead-letter topic, on a standby, and below cluster version 6."}
    OpenDeadLettersUnknown: {type: boolean, description: "Present and true if `open_dead_letters` is absent because a leader has not told it."}
    Delayed: {type: integer, format: int64, description: "Only for a share group, if it is not 0. The part of the lag that waits for its next attempt."}
    HeldKeys: {type: integer, format: int64, description: "Only for an ordered queue, if it is not 0. The keys whose oldest record has failed, and waits for a retry or a skip."}
    Blocked: {type: integer, format: int64, description: "Only for an ordered queue, if it is not 0. The part of the lag that waits behind the failed records of held keys."}
    StoppedPartitions: {type: object, additionalProperties: {type: integer, format: int32}, description: "Only if delivery to a share group has stopped. The number of partitions for each value of their `stopped`."}
    HiddenTopics: {type: boolean, description: "Present and true if the group's totals and partitions leave out topics that the caller may not describe."}
    OffsetSum:
      type: object
      nullable: true
      description: The sum of the offsets of some partitions. Two readings with the same `series` give a rate.
      required: [sum, partition_count, series]
      properties:
        sum: {type: integer, format: int64}
        partition_count: {type: integer, format: int32, description: The partitions that have an offset.}
        series: {type: string, description: "Changes when the sum may have jumped, as after a recreated topic, a reset or a change of members."}
    DeletedGroup:
      type: object
      required: [group, deleted]
      properties: {group: {type: string}, deleted: {type: boolean}}
    Group:
      type: object
      required: [group, type, group_epoch, state, protocol_type, protocol, coordinator, idle_ms, lag, missed, members, member_count, partitions, total]
      properties:
        group: {type: string}
        type: {type: string, enum: [classic, consumer, share]}
        group_epoch: {type: integer, format: int32, nullable: true, description: Null for a classic group.}
        state: {type: string}
        protocol_type: {type: string}
        protocol: {type: string, description: The partition assignor.}
        coordinator: {type: integer, format: int32}
        idle_ms: {$ref: "#/components/schemas/Idle"}
        lag: {type: integer, format: int64, nullable: true, description: The sum over all pages. Also null if nothing is committed.}
        missed: {type: integer, format: int64, nullable: true, description: The sum over all pages. Null for a share group.}
        locked: {$ref: "#/components/schemas/Locked"}
        waiting_dead_letters: {$ref: "#/components/schemas/WaitingDeadLetters"}
        open_dead_letters: {$ref: "#/components/schemas/OpenDeadLetters"}
        open_dead_letters_unknown: {$ref: "#/components/schemas/OpenDeadLettersUnknown"}
        delayed: {$ref: "#/components/schemas/Delayed"}
        ordered: {type: boolean, description: "Present and true if a share group has partitions and share.order=key."}
        paused: {type: boolean, description: "Present and true if a share group has partitions and is paused."}
        held_keys: {$ref: "#/components/schemas/HeldKeys"}
        blocked: {$ref: "#/components/schemas/Blocked"}
        stopped_partitions: {$ref: "#/components/schemas/StoppedPartitions"}
        hidden_topics: {$ref: "#/components/schemas/HiddenTopics"}
        members:
          type: array
          items:
            type: object
            required: [member_id, instance_id, client_id, host, type, member_epoch]
            properties:
              member_id: {type: string}
              instance_id: {type: string, nullable: true, description: Null unless the member is static.}
              client_id: {type: string}
              host: {type: string}
              type: {type: string}
              member_epoch: {type: integer, format: int32, nullable: true, description: Null in a classic group.}
              topics: {type: array, items: {type: string}, description: The subscription of a share group's member.}
        member_count: {type: integer, format: int32}
        partitions:
          type: array
          items:
            type: object
            required: [topic, partition, committed_offset, end_offset, lag, missed, member_id]
            properties:
              topic: {type: string}
              partition: {type: integer, format: int32}
              committed_offset: {type: integer, format: int64, nullable: true, description: "For a share group, the start offset. Null if there is none, or if it is unknown."}
              end_offset: {type: integer, format: int64, nullable: true}
              last_stable_offset: {$ref: "#/components/schemas/LastStableOffset"}
              lag: {type: integer, format: int64, nullable: true}
              missed: {type: integer, format: int64, nullable: true, description: Records that were deleted before the group committed them. They are not lag.}
              locked: {$ref: "#/components/schemas/Locked"}
              waiting_dead_letters: {$ref: "#/components/schemas/WaitingDeadLetters"}
              delayed: {$ref: "#/components/schemas/Delayed"}
              held_keys: {$ref: "#/components/schemas/HeldKeys"}
              blocked: {$ref: "#/components/schemas/Blocked"}
              stopped: {type: string, description: "Only if the partition delivers no new records to a share group. The reason is paused, unfinished_limit, dead_letter_limit, order_changing or undecodable. Later releases may add others."}
              member_id: {type: string, nullable: true, description: "Null if the partition is unassigned, and for a share group."}
        total: {type: integer, format: int32, description: The number of partitions on all pages.}
        warnings: {$ref: "#/components/schemas/Warnings"}
    ResetRequest:
      type: object
      description: Needs either `to` or `offsets`.
      required: [topic]
      properties:
        topic: {type: string}
        to: {$ref: "#/components/schemas/Position"}
        partitions: {type: array, minItems: 1, items: {type: integer, format: int32}, description: Only with `to`. All by default.}
        offsets:
          type: array
          minItems: 1
          description: An offset outside its log is 409 OFFSET_OUT_OF_RANGE, whereas `to` moves to the nearest end of the log.
          items:
            type: object
            required: [partition, offset]
            properties: {partition: {type: integer, format: int32}, offset: {type: integer, format: int64}}
        share: {type: boolean, default: false, description: A group that does not exist becomes a share group. A consumer group then gets 409 INCONSISTENT_GROUP_PROTOCOL.}
        execute: {type: boolean, default: false}
    Reset:
      type: object
      required: [partitions]
      properties:
        partitions:
          type: array
          description: All selected partitions, without paging.
          items:
            type: object
            required: [group, topic, partition, committed_offset, new_offset, dry_run]
            properties:
              group: {type: string}
              topic: {type: string}
              partition: {type: integer, format: int32}
              committed_offset: {type: integer, format: int64, nullable: true, description: Before the reset. Null if there was none.}
              new_offset: {type: integer, format: int64}
              dry_run: {type: boolean}
    QueueWarnings: {type: array, items: {type: string}, description: "What is unsafe about the queue or could not be checked, if anything."}
    NewGroup:
      type: object
      required: [group, share, topics]
      properties:
        group: {type: string, description: "Up to 243 letters, digits, dots, underscores and hyphens."}
        share: {type: boolean, description: Must be true.}
        ordered: {type: boolean, description: "Deliver the records of each record key in order. It sets share.order=key, and needs cluster version 6."}
        topics: {type: array, items: {type: string}, description: The topics that the group reads. They must exist.}
        configs: {type: object, description: Group settings that replace or add to those of a queue., additionalProperties: {$ref: "#/components/schemas/ConfigValue"}}
        force: {type: boolean, description: "Create the retry topic although dead letters exist, which then count as not retried."}
    CreatedGroup:
      type: object
      required: [group, subscribe, dead_letter_topic, created, ordered, created_topics, set, kept, new_positions]
      properties:
        group: {type: string}
        subscribe: {type: array, items: {type: string}, description: The topics to which the workers must subscribe. The last is the retry topic.}
        dead_letter_topic: {type: string, description: Empty if the group has been set to have none.}
        created: {type: boolean, description: False if the group existed already.}
        ordered: {type: boolean, description: True if the group has share.order=key.}
        created_topics: {type: array, items: {type: string}}
        set: {type: object, additionalProperties: {type: string}, description: The settings that the group has been given.}
        kept: {type: object, additionalProperties: {type: string}, description: The values of the settings that were left different from the requested ones.}
        new_positions: {type: integer, format: int32, description: The number of partitions in which the group had no start offset.}
        warnings: {$ref: "#/components/schemas/QueueWarnings"}
    Pause:
      type: object
      required: [group, paused, locked]
      properties:
        group: {type: string}
        paused: {type: boolean}
        locked: {type: integer, format: int64, nullable: true, description: "The records that members have got before the pause, and have not acknowledged yet. Null if that is unknown, and after a resumption."}
        warnings: {$ref: "#/components/schemas/Warnings"}
    HeldKeyPage:
      type: object
      required: [holds, next]
      properties:
        holds: {type: array, items: {$ref: "#/components/schemas/HeldKey"}}
        next: {type: string, nullable: true, description: "The `from` of the next page, or null on the last."}
        warnings: {$ref: "#/components/schemas/Warnings"}
    HeldKey:
      type: object
      required: [position, topic, partition, offset, retries, attempts, waiting, key]
      properties:
        position: {type: string, example: "payments:4:17", description: "The failed record as TOPIC:PARTITION:OFFSET, for a retry or a skip."}
        topic: {type: string}
        partition: {type: integer, format: int32}
        offset: {type: integer, format: int64}
        retries: {type: integer, format: int64, description: How often an operator has retried the record.}
        attempts: {type: integer, format: int32, description: The record's deliveries since its last retry.}
        waiting: {type: integer, format: int64, description: "The key's later records, as far as the workers' fetches have read the partition. It may include deleted ones."}
        key: {$ref: "#/components/schemas/Bytes"}
        key_truncated: {type: boolean, description: Present and true if `key` has only the first 256 bytes.}
    DeadLetterPage:
      type: object
      required: [dead_letter_topic, dead_letters]
      properties:
        dead_letter_topic: {type: string, description: Empty if the group has none.}
        dead_letters: {type: array, items: {$ref: "#/components/schemas/DeadLetter"}}
        next: {type: string, description: "Absent on the last page. An earlier page can be short or empty, if other groups share the topic."}
        warnings: {$ref: "#/components/schemas/QueueWarnings"}
    DeadLetter:
      type: object
      required: [position, status, sent, topic, partition, offset, reason, attempts, failed_again, ts]
      properties:
        position: {type: string, description: "`PARTITION:OFFSET` in the dead-letter topic, which has the whole record."}
        status: {type: string, enum: [failed, retried, skipped, uncertain, no_record, not_held, not_found], description: "`uncertain` means that the retry topic is trimmed or cannot be read, `not_held` that a later dead letter stands for the held key, and `not_found` that the dead letter has just been deleted."}
        sent: {type: boolean, description: Always false in a list.}
        problem: {type: string, description: Why it cannot be retried.}
        topic: {type: string, description: "With `partition` and `offset`, where the record was before its first failure."}
        partition: {type: integer, format: int32}
        offset: {type: integer, format: int64}
        key: {$ref: "#/components/schemas/Bytes"}
        idempotency_key: {$ref: "#/components/schemas/Bytes"}
        reason: {type: string, enum: [rejected, exhausted]}
        attempts: {type: integer, format: int32, description: The deliveries since the record was produced or last retried.}
        holds_key: {type: boolean, description: "Present and true if the failure has held the record's key in an ordered queue."}
        failed_again: {type: boolean, description: Whether it is a retry that has failed.}
        ts: {type: integer, format: int64, description: "When the dead letter was written, in Unix milliseconds."}
      description: "`idempotency_key` is the record's header `idempotency-key`. It and `key` are absent if they are empty or have more than 256 bytes."
    RetryRequest:
      type: object
      description: Either `positions` or `all` is required.
      properties:
        positions: {$ref: "#/components/schemas/FailedPositions"}
        all: {type: boolean}
        topics: {type: array, items: {type: string}, description: "With `all`, retry only the records from these topics. By default, a record that holds no key must be from a topic in the group's `share.retry.topics`."}
        force: {type: boolean, description: "Also retry the dead letters whose status is `uncertain`, and the `positions` that are `skipped` and have held no key."}
    RetryResult:
      type: object
      required: [retried, already_retried]
      properties:
        retried: {type: integer, format: int64}
        already_retried: {type: integer, format: int64}
        already_skipped: {type: integer, format: int64, description: Absent if there are none.}
        topics: {type: object, additionalProperties: {type: integer, format: int64}, description: The number of retried records from each topic. Absent if there are none.}
        warnings: {$ref: "#/components/schemas/QueueWarnings"}
    FailedPositions: {type: array, maxItems: 1000, items: {type: string}, description: "Each is the `PARTITION:OFFSET` of a dead letter, or the `TOPIC:PARTITION:OFFSET` of a record that holds its key."}
    SkipRequest:
      type: object
      description: Either `positions` or `all` is required.
      properties:
        positions: {$ref: "#/components/schemas/FailedPositions"}
        all: {type: boolean}
        topics: {type: array, items: {type: string}, description: "With `all`, skip only the records from these topics."}
        force: {type: boolean, description: Also close the dead letters whose partition does not know its held keys yet. Those keys stay held.}
    SkipResult:
      type: object
      required: [skipped, already_skipped, already_retried]
      properties:
        skipped: {type: integer, format: int64}
        already_skipped: {type: integer, format: int64}
        already_retried: {type: integer, format: int64}
        topics: {type: object, additionalProperties: {type: integer, format: int64}, description: The number of skipped records from each topic. Absent if there are none.}
        warnings: {$ref: "#/components/schemas/QueueWarnings"}
    ConsumedRecords:
      type: object
      required: [records, commit, more]
      properties:
        records: {type: array, items: {$ref: "#/components/schemas/WholeRecord"}}
        commit: {$ref: "#/components/schemas/OffsetCommit"}
        more: {type: boolean, description: "Whether a partition continues after `commit`, or could not be read. A page can be empty even then."}
        warnings: {$ref: "#/components/schemas/Warnings"}
    OffsetCommit:
      type: object
      required: [topic, topic_id, offsets]
      properties:
        topic: {type: string}
        topic_id: {type: string}
        offsets: {type: array, items: {$ref: "#/components/schemas/PartitionCommit"}, description: "It includes idle partitions, so that their offsets do not expire."}
    PartitionCommit:
      type: object
      required: [partition, committed_offset, offset]
      properties:
        partition: {type: integer, format: int32}
        committed_offset: {type: integer, format: int64, nullable: true, description: At the time of the read. Null if there was none.}
        offset: {type: integer, format: int64, description: The offset of the next record to read.}
    CommitResult:
      type: object
      required: [duplicate]
      properties:
        duplicate: {type: boolean, description: "Whether an earlier attempt or another reader had already moved the group to these offsets."}

    # Transactions

    TransactionState:
      type: string
      description: |
        `Ongoing` is undecided. `PrepareCommit` and `PrepareAbort` are decided, but still open on some
        partitions. `CompleteCommit` and `CompleteAbort` are the outcome of the last transaction, and
        `Empty` means that there has been none since the producer started.
      enum: [Empty, Ongoing, PrepareCommit, PrepareAbort, CompleteCommit, CompleteAbort]
    TransactionList:
      type: object
      required: [transactions, total]
      properties:
        transactions:
          type: array
          items:
            type: object
            required: [transactional_id, state, producer_id, coordinator, age_ms]
            properties:
              transactional_id: {type: string}
              state: {$ref: "#/components/schemas/TransactionState"}
              producer_id: {type: integer, format: int64}
              coordinator: {type: integer, format: int32}
              age_ms: {type: integer, format: int64, nullable: true, description: The time since the open transaction began. Also null if none is open.}
        total: {$ref: "#/components/schemas/Total"}
        hidden_transactions: {type: boolean, description: "Present and true if transactional IDs were left out that the caller may not describe, whatever their names."}
        warnings: {$ref: "#/components/schemas/Warnings"}
    Transaction:
      type: object
      required: [transactional_id, state, producer_id, coordinator, age_ms, epoch, timeout_ms, started_ms, topics]
      properties:
        transactional_id: {type: string}
        state: {$ref: "#/components/schemas/TransactionState"}
        producer_id: {type: integer, format: int64}
        coordinator: {type: integer, format: int32}
        age_ms: {type: integer, format: int64, nullable: true, description: The time since the open transaction began. Null if none is open.}
        epoch: {type: integer, format: int32}
        timeout_ms: {type: integer, format: int32}
        started_ms: {type: integer, format: int64, nullable: true, description: When the current or last transaction began. Null in the state `Empty`.}
        topics:
          type: array
          description: The partitions on which the transaction is open, without paging. It lacks the topics that the caller may not describe.
          items:
            type: object
            required: [topic, partitions]
            properties:
              topic: {type: string}
              partitions: {type: array, items: {type: integer, format: int32}}

    # Topics

    TopicList:
      type: object
      required: [topics, total]
      properties:
        topics:
          type: array
          items:
            type: object
            required: [topic, partition_count, replication_factor, leaderless, under_replicated, bytes, dedup_by, cleanup_policy]
            properties:
              topic: {type: string}
              partition_count: {type: integer, format: int32}
              replication_factor: {type: integer, format: int32}
              leaderless: {type: integer, format: int32}
              under_replicated: {type: integer, format: int32, description: "Partitions with a leader, but too few replicas in sync."}
              bytes: {type: integer, format: int64, nullable: true, description: The size of the leaders' logs.}
              dedup_by: {type: string, nullable: true, description: The setting `dedup.by`.}
              dedup_scope: {type: string, enum: [partition, topic], description: "Where an idempotency key holds. Absent without `dedup.by`, or if the settings are unavailable."}
              cleanup_policy: {type: string, nullable: true}
              activity: {$ref: "#/components/schemas/TopicActivity"}
        total: {$ref: "#/components/schemas/Total"}
        hidden_topics: {type: boolean, description: "Present and true if topics were left out that the caller may not describe, whatever their names. Internal topics do not count."}
        warnings: {$ref: "#/components/schemas/Warnings"}
    TopicActivity:
      type: object
      description: Present only on request.
      required: [end_offsets, max_lag, max_lag_group]
      properties:
        end_offsets: {$ref: "#/components/schemas/OffsetSum"}
        max_lag: {type: integer, format: int64, nullable: true, description: "The largest lag in this topic among the groups that the caller may describe, or 0 without any."}
        max_lag_group: {type: string, nullable: true, description: The group with that lag. Also null if no group has committed an offset.}
        hidden_groups: {type: boolean, description: "Present and true if there are groups that the caller may not describe. They may have a larger lag."}
    NewTopic:
      type: object
      required: [topic]
      properties:
        topic: {type: string}
        partition_count: {type: integer, format: int32, description: The broker's default if absent.}
        replication_factor: {type: integer, format: int32, description: The broker's default if absent.}
        configs: {type: object, additionalProperties: {$ref: "#/components/schemas/ConfigValue"}}
    CreatedTopic:
      type: object
      required: [topic, topic_id, partition_count, replication_factor]
      properties:
        topic: {type: string}
        topic_id: {type: string}
        partition_count: {type: integer, format: int32, nullable: true, description: Null without DESCRIBE_CONFIGS on the topic.}
        replication_factor: {type: integer, format: int32, nullable: true, description: Null without DESCRIBE_CONFIGS on the topic.}
    DeletedTopic:
      type: object
      required: [topic, deleted]
      properties: {topic: {type: string}, deleted: {type: boolean}}
    Topic:
      type: object
      required: [topic, topic_id, partition_count, replication_factor, configs, partitions, total]
      properties:
        topic: {type: string}
        topic_id: {type: string}
        partition_count: {type: integer, format: int32}
        replication_factor: {type: integer, format: int32}
        configs: {type: object, nullable: true, additionalProperties: {type: string}, description: The settings that are not defaults.}
        earlier_defaults: {type: object, additionalProperties: {type: string}, description: "The defaults of idempotency keys that the topic has from before cluster version 6, if any."}
        dedup_scope: {type: string, enum: [partition, topic], description: "Where an idempotency key holds. Absent without `dedup.by`, or if the settings are unavailable."}
        mirror: {$ref: "#/components/schemas/Mirror"}
        promotion: {$ref: "#/components/schemas/Promotion"}
        handover: {$ref: "#/components/schemas/Handover"}
        partitions: {type: array, items: {$ref: "#/components/schemas/Partition"}}
        total: {$ref: "#/components/schemas/Total"}
        warnings: {$ref: "#/components/schemas/Warnings"}
    Mirror:
      type: object
      description: Present if the topic is a mirror. Until it is promoted, records and offset commits get 400 with `POLICY_VIOLATION`.
      required: [state, source_cluster_id, source_topic_id, checkpoint]
      properties:
        state: {type: string, enum: [copying, sealed], description: A mirror is sealed during a promotion.}
        source_cluster_id: {type: string}
        source_topic_id: {type: string}
        checkpoint: {type: string, format: date-time, nullable: true, description: "The mirror has every record that the source had acknowledged by then. Null if a partition has no checkpoint, or with `checkpoint_error`."}
        checkpoint_error: {type: string, description: Why the checkpoint is unknown. Reading it needs DESCRIBE on the group `oncemq-mirror`.}
        fault: {type: string, description: Why the checkpoint does not advance.}
        warning: {type: string, description: What the mirror may lack although it is being copied.}
        differences: {type: array, items: {$ref: "#/components/schemas/MirrorDifference"}}
        omitted_differences: {type: integer, format: int32, description: The number of further differences.}
    MirrorDifference:
      type: object
      description: Something that an application would miss on a mirror, by the copier's last comparison.
      required: [kind, text]
      properties:
        kind: {type: string, enum: [records, keys, offsets, settings, rights]}
        text: {type: string, description: "What is missing, and what to do."}
    Handover:
      type: object
      description: Present if a planned promotion on another cluster has made the topic read-only. Records and offset commits get 400 with `POLICY_VIOLATION`.
      required: [cluster_id, time]
      properties:
        cluster_id: {type: string, description: The cluster that takes the topic over.}
        time: {type: string, format: date-time, description: When the topic became read-only.}
    Promotion:
      type: object
      description: Present if the topic was a mirror, and remembers its promotion.
      required: [source_cluster_id, source_topic_id, time, checkpoint, forced, keys_complete]
      properties:
        source_cluster_id: {type: string}
        source_topic_id: {type: string}
        time: {type: string, format: date-time, description: When the topic was promoted.}
        checkpoint: {type: string, format: date-time, nullable: true, description: "The topic had every record that the source had acknowledged by then. Null if a partition had no checkpoint, or if it is unknown."}
        forced: {type: boolean, nullable: true, description: "Whether records that the source acknowledged after the checkpoint may be missing. Null if the topic does not remember that."}
        keys_complete: {type: boolean, nullable: true, description: "Whether the topic had the idempotency keys of its records, so that it drops their resends. Null if the topic does not remember that."}
    Partition:
      type: object
      required: [partition, leader, replicas, in_sync_replicas, begin_offset, end_offset, bytes, offline_replicas, corrupt_replicas]
      properties:
        partition: {type: integer, format: int32}
        leader: {type: integer, format: int32, nullable: true}
        replicas: {$ref: "#/components/schemas/NodeIDs"}
        grows_to: {type: integer, format: int32, description: The replication factor that the partition is still growing to.}
        in_sync_replicas: {$ref: "#/components/schemas/NodeIDsOrNull"}
        begin_offset: {type: integer, format: int64, nullable: true}
        end_offset: {type: integer, format: int64, nullable: true}
        last_stable_offset: {$ref: "#/components/schemas/LastStableOffset"}
        bytes: {type: integer, format: int64, nullable: true}
        offline_replicas: {$ref: "#/components/schemas/NodeIDs"}
        corrupt_replicas: {$ref: "#/components/schemas/NodeIDsOrNull"}
        dedup:
          type: object
          description: Only with `dedup.by` and a leader. The leader's node counts `duplicates` and `conflicts` in memory, since it started.
          required: [keys_held, effective_window_ms, duplicates, conflicts]
          properties:
            keys_held: {type: integer, format: int64}
            effective_window_ms: {type: integer, format: int64}
            duplicates: {type: integer, format: int64, description: "Records acknowledged and not stored, including dropped conflicts."}
            conflicts: {type: integer, format: int64, description: "Records with a known key and another payload, dropped or rejected."}
            unread_offsets: {type: integer, format: int64, description: "Present while the partition is learning the keys of its earlier records, whose resends may be stored again until then. It is the most offsets that are left to read."}
            header_case_mismatch: {type: string, description: "The name of a header that the leader has ignored in the last 24 hours, because it differs from `dedup.header` in case. Set `dedup.header.match=ignore-case`."}
            totals:
              type: object
              description: Counts each acknowledged record once. The counts survive failovers and restarts, and are part of backups.
              required: [stored, duplicate, conflicting, unchecked]
              properties:
                stored: {type: integer, format: int64, description: "Records with a new idempotency key."}
                duplicate: {type: integer, format: int64, description: "Records with a known key and the same payload, which were dropped."}
                conflicting: {type: integer, format: int64, description: "Records with a known key and another payload, which were dropped or kept as conflicts."}
                unchecked: {type: integer, format: int64, description: "Records without an idempotency key, which were stored."}
    Configs:
      type: object
      required: [configs]
      properties:
        warnings: {$ref: "#/components/schemas/Warnings"}
        configs:
          type: array
          nullable: true
          description: Null only after a successful change, if they cannot be read.
          items:
            type: object
            required: [name, value, source, is_default, read_only, documentation]
            properties:
              name: {type: string}
              value: {type: string, nullable: true}
              source: {type: string, example: DYNAMIC_TOPIC_CONFIG}
              is_default: {type: boolean}
              read_only: {type: boolean}
              documentation: {type: string, nullable: true}
    ConfigValue:
      description: A string, a number or a boolean.
      oneOf: [{type: string}, {type: number}, {type: boolean}]
    ConfigChange:
      type: object
      properties:
        set: {type: object, additionalProperties: {$ref: "#/components/schemas/ConfigValue"}}
        reset: {type: array, items: {type: string}}
    KeyHolders:
      type: object
      required: [holders, has_conflicts]
      properties:
        has_conflicts:
          type: boolean
          nullable: true
          description: |
            Whether the key has conflicts. It is null instead of false with `dedup.conflict=drop`,
            and if they cannot be read or may have been deleted. A conflict that the topic did not keep at
            the time does not count.
        conflicts_unknown_reason: {type: string, description: "Why `has_conflicts` is null, if it is."}
        holders:
          type: array
          description: Sorted by partition. With `dedup.scope=partition`, several can hold the same key.
          items:
            type: object
            required: [partition, offset, ts, remaining_window_ms]
            properties:
              partition: {type: integer, format: int32}
              offset: {type: integer, format: int64}
              ts: {type: integer, format: int64, nullable: true, description: "The record's timestamp in Unix milliseconds. Null if the record has none, or was deleted or compacted away."}
              remaining_window_ms: {type: integer, format: int64, description: "The time until the key expires, unless it is evicted before."}
        warnings: {$ref: "#/components/schemas/Warnings"}
    ConflictPage:
      type: object
      required: [conflicts, next, more]
      properties:
        conflicts: {type: array, items: {$ref: "#/components/schemas/Conflict"}}
        next: {type: integer, format: int64, description: "The `from` of the next page, or of a later request for new conflicts."}
        more: {type: boolean, description: "Whether the end has not been reached. A page can be empty even then."}
    Conflict:
      type: object
      required: [position, received, partition, idempotency_key, original, ts, key, value, headers, truncated, rejected]
      properties:
        position: {type: integer, format: int64, description: "The conflict's offset in its partition of `__dedup_conflicts`."}
        received: {type: integer, format: int64, description: "When the conflict was written, in Unix milliseconds."}
        partition: {type: integer, format: int32, description: "The partition to which the record was sent."}
        idempotency_key: {$ref: "#/components/schemas/Bytes"}
        original:
          type: object
          nullable: true
          description: The stored record with that key, or null if it was not committed yet.
          required: [partition, offset]
          properties:
            partition: {type: integer, format: int32}
            offset: {type: integer, format: int64}
        ts: {type: integer, format: int64, description: "The timestamp that the producer sent."}
        key: {$ref: "#/components/schemas/Bytes"}
        value: {$ref: "#/components/schemas/Bytes"}
        headers:
          type: array
          items:
            type: object
            required: [name, value]
            properties:
              name: {$ref: "#/components/schemas/Bytes"}
              value: {$ref: "#/components/schemas/Bytes"}
        truncated: {type: boolean, description: "Whether the keys, the value or the headers are cut."}
        rejected: {type: boolean, description: "Whether the sender got an error for the record. With `dedup.conflict=dead-letter` it got a success."}
        resend_key: {type: string, nullable: true, description: "Present only for a single conflict: the default key of a resend, or null if it is truncated. Look it up to learn whether that resend was made."}
        decoded_key: {$ref: "#/components/schemas/Decoded"}
        decoded_value: {$ref: "#/components/schemas/Decoded"}
    ResendRequest:
      type: object
      properties:
        idempotency_key: {type: string, nullable: true, description: "The new key. The default is the conflict's `resend_key`. With `dedup.by=key` it is required, and becomes the record key."}
        topic_id: {type: string, description: "If given, the request fails with 409 unless the topic has this ID."}
        force: {type: boolean, description: "Send the record although it was rejected, or the topic may have forgotten an earlier resend. Search the topic for its value first."}
    ResentRecord:
      type: object
      required: [topic, partition, offset, duplicate, idempotency_key]
      properties:
        topic: {type: string}
        partition: {type: integer, format: int32}
        offset: {type: integer, format: int64, nullable: true}
        duplicate: {type: boolean, description: "Whether the topic already had this payload under the new key."}
        idempotency_key: {type: string, description: The new key.}
        warnings: {$ref: "#/components/schemas/Warnings"}
    ProducerList:
      type: object
      required: [producers, total]
      properties:
        producers:
          type: array
          items:
            type: object
            required: [topic, partition, producer_id, epoch, next_sequence, idle_ms, batches]
            properties:
              topic: {type: string}
              partition: {type: integer, format: int32}
              producer_id: {type: integer, format: int64}
              epoch: {type: integer, format: int32}
              next_sequence: {type: integer, format: int32}
              idle_ms: {type: integer, format: int64}
              transaction_start_offset: {type: integer, format: int64, description: "The first offset of the producer's open transaction, and absent without one. `/v1/transactions?producer_id=` names its transactional ID."}
              batches:
                type: array
                nullable: true
                description: The last five batches, oldest first.
                items:
                  type: object
                  required: [first_sequence, last_sequence, offset]
                  properties: {first_sequence: {type: integer, format: int32}, last_sequence: {type: integer, format: int32}, offset: {type: integer, format: int64}}
        total: {$ref: "#/components/schemas/Total"}
        warnings: {$ref: "#/components/schemas/Warnings"}

    # Records

    Bytes:
      description: 'A string, or `{"base64":"..."}` if the bytes are not valid UTF-8. Null stands for Kafka''s null.'
      nullable: true
      oneOf:
        - {type: string, nullable: true}
        - {type: object, required: [base64], properties: {base64: {type: string}}}
    RecordList:
      type: object
      required: [records, cursor, more]
      properties:
        records: {type: array, items: {$ref: "#/components/schemas/Record"}}
        cursor: {type: string, description: Pass it as `cursor` to read the next page.}
        more: {type: boolean, description: Whether the log continues after the cursor. A page can end before `limit`.}
        warnings: {$ref: "#/components/schemas/Warnings"}
    SearchPage:
      type: object
      required: [records, cursor, progress, scanned_bytes, unexamined]
      properties:
        records: {type: array, items: {$ref: "#/components/schemas/Record"}, description: "This request's matches, by partition and offset."}
        cursor: {type: string, nullable: true, description: Null once the search has finished.}
        progress: {$ref: "#/components/schemas/SearchProgress"}
        scanned_bytes: {type: integer, format: int64, description: The uncompressed bytes that this request has read.}
        unexamined: {type: integer, format: int64, description: "The records that this request could not decode or compare, and that might match. On a node without a schema registry, that includes those in the wire format."}
        warnings: {type: array, items: {type: string}, description: "What this request has left out for good, such as deleted records or an open transaction. Later responses do not repeat it."}
        delays: {type: array, items: {type: string}, description: "What this request has left for a later one, such as a partition without a leader."}
    SearchProgress:
      type: object
      required: [searched_offsets, total_offsets]
      properties:
        searched_offsets: {type: integer, format: int64, description: In all requests so far.}
        total_offsets: {type: integer, format: int64, description: An estimate until the search has got to every partition.}
    Record:
      type: object
      required: [partition, offset, ts, tstype, key, value, headers, key_bytes, value_bytes, truncated, producer_id, epoch, sequence, idempotency_key]
      properties:
        partition: {type: integer, format: int32}
        offset: {type: integer, format: int64}
        ts: {type: integer, format: int64, description: Unix milliseconds.}
        tstype: {type: string, enum: [create, logappend]}
        key: {$ref: "#/components/schemas/Bytes"}
        value: {$ref: "#/components/schemas/Bytes"}
        headers:
          type: array
          items:
            type: object
            required: [name, value]
            properties:
              name: {$ref: "#/components/schemas/Bytes"}
              value: {$ref: "#/components/schemas/Bytes"}
        key_bytes: {type: integer, format: int32, nullable: true, description: "The size before the cut, or null for a null key."}
        value_bytes: {type: integer, format: int32, nullable: true}
        truncated: {type: boolean, description: "Whether the key, the value or the headers are cut."}
        producer_id: {type: integer, format: int64, nullable: true, description: Null without idempotence.}
        epoch: {type: integer, format: int32, nullable: true}
        sequence: {type: integer, format: int32, nullable: true}
        idempotency_key: {$ref: "#/components/schemas/Bytes"}
        decoded_key: {$ref: "#/components/schemas/Decoded"}
        decoded_value: {$ref: "#/components/schemas/Decoded"}
    WholeRecord:
      type: object
      required: [partition, offset, ts, tstype, key, value, headers]
      properties:
        partition: {type: integer, format: int32}
        offset: {type: integer, format: int64}
        ts: {type: integer, format: int64, description: Unix milliseconds.}
        tstype: {type: string, enum: [create, logappend]}
        key: {$ref: "#/components/schemas/Bytes"}
        value: {$ref: "#/components/schemas/Bytes"}
        headers: {type: array, items: {$ref: "#/components/schemas/Header"}}
        decoded_key: {$ref: "#/components/schemas/Decoded"}
        decoded_value: {$ref: "#/components/schemas/Decoded"}
    Header:
      type: object
      required: [name, value]
      properties:
        name: {$ref: "#/components/schemas/Bytes"}
        value: {$ref: "#/components/schemas/Bytes"}
    Decoded:
      type: object
      description: A key or value that names a schema, in a prefix or a header. It is absent for other data, and without a schema registry.
      required: [schema_id, format, json, truncated, error]
      properties:
        schema_id: {type: integer, format: int32, description: It is also 0 if the record names its schema in another way.}
        schema_guid: {type: string, description: "The schema's GUID, if the record has that instead of an ID."}
        format: {type: string, nullable: true, description: "`avro`, `protobuf` or `json`. Null after an error."}
        json: {type: string, nullable: true, description: "JSON as text, so that large numbers stay exact. Null after an error."}
        truncated: {type: boolean, description: "Whether `json` is cut, which happens only in a Record and a Conflict."}
        error: {type: string, nullable: true, description: "Why the data was not decoded, or null."}
    NewRecord:
      type: object
      description: |
        The same as a line of `oncemq produce --json`. `payload` is another name for `value`. `topic`,
        `offset`, `tstype`, `broker`, `decoded_key` and `decoded_value` are ignored.
      required: [value]
      properties:
        key: {nullable: true, description: It takes the same forms as `value`.}
        value: {nullable: true, description: 'A string is sent as its text, `{"base64":"..."}` as those bytes, and null as null. Other JSON is sent as written.'}
        headers: {description: "An object, an array in which names and values alternate, or an array as in Record."}
        partition: {type: integer, format: int32}
        ts: {type: integer, format: int64, nullable: true, description: "Unix milliseconds. The default is now."}
        idempotency_key: {type: string, nullable: true, description: "Like the header `Idempotency-Key`, but any text of up to 1024 bytes. Null means none."}
    NewBatch:
      type: object
      required: [records]
      properties:
        records: {type: array, maxItems: 50000, items: {$ref: "#/components/schemas/NewBatchRecord"}}
    NewBatchRecord:
      type: object
      description: The same as NewRecord.
      required: [value]
      properties:
        key: {nullable: true, description: As in NewRecord.}
        value: {nullable: true, description: As in NewRecord.}
        headers: {description: As in NewRecord.}
        partition: {type: integer, format: int32}
        ts: {type: integer, format: int64, nullable: true, description: As in NewRecord.}
        idempotency_key: {type: string, nullable: true, description: As in NewRecord.}
    UsedSchema:
      type: object
      description: The schema with which the request's keys or values were encoded, if it names a subject.
      required: [subject, version, schema_id, format]
      properties:
        subject: {type: string}
        version: {type: integer, format: int32}
        schema_id: {type: integer, format: int32}
        format: {type: string, enum: [avro, protobuf]}
    ProducedBatch:
      type: object
      required: [stored, duplicates, conflicts, failed, results]
      properties:
        stored: {type: integer, format: int32, description: The number of records that this request has stored.}
        duplicates: {type: integer, format: int32, description: "The number of records that were not stored because their idempotency key is known, including `conflicts`."}
        conflicts: {type: integer, format: int32, nullable: true, description: "The number of duplicates that are known to differ from the stored record. With `dedup.conflict=reject`, such records count as `failed` instead. Null instead of 0 if `conflicts_unknown` is present."}
        conflicts_unknown: {type: integer, format: int32, description: "The number of duplicates with `conflict_unknown`, if there are any."}
        failed: {type: integer, format: int32}
        results: {type: array, items: {$ref: "#/components/schemas/ProducedRecord"}, description: "One for each record, in order."}
        key_schema: {$ref: "#/components/schemas/UsedSchema"}
        value_schema: {$ref: "#/components/schemas/UsedSchema"}
        warnings: {$ref: "#/components/schemas/BodyWarnings"}
    IncompleteBatch:
      type: object
      description: The fields besides `error` are present if its code is BATCH_INCOMPLETE.
      required: [error]
      properties:
        error: {$ref: "#/components/schemas/RecordError"}
        stored: {type: integer, format: int32}
        duplicates: {type: integer, format: int32}
        conflicts: {type: integer, format: int32, nullable: true}
        conflicts_unknown: {type: integer, format: int32}
        failed: {type: integer, format: int32}
        results: {type: array, items: {$ref: "#/components/schemas/RecordResult"}, description: "One for each record, in order."}
        key_schema: {$ref: "#/components/schemas/UsedSchema"}
        value_schema: {$ref: "#/components/schemas/UsedSchema"}
        warnings: {$ref: "#/components/schemas/BodyWarnings"}
    BodyWarnings: {type: array, items: {type: string}, description: "What is probably wrong with the body, if anything."}
    RecordResult:
      type: object
      description: Either `error`, or the fields of ProducedRecord.
      properties:
        error: {$ref: "#/components/schemas/RecordError"}
        topic: {type: string}
        partition: {type: integer, format: int32}
        offset: {type: integer, format: int64, nullable: true}
        duplicate: {type: boolean}
        conflict: {type: boolean}
        conflict_unknown: {type: boolean}
    RecordError:
      type: object
      required: [code, message]
      properties:
        code: {type: string, description: "Of a record's errors, only OUTCOME_UNKNOWN means that it may be stored. Retry that and NOT_STORED."}
        message: {type: string, description: The wording may change.}
    ProducedRecord:
      type: object
      required: [topic, partition, offset, duplicate]
      properties:
        topic: {type: string}
        partition: {type: integer, format: int32, description: "The original's for a duplicate. With `dedup.scope=topic`, it can differ from the request's."}
        offset: {type: integer, format: int64, nullable: true, description: "The original's for a duplicate. Null if the partition no longer knows it."}
        duplicate: {type: boolean, description: "Whether the idempotency key was known, so that nothing was stored. The value may differ from the original's."}
        conflict:
          type: boolean
          description: Present and true for a duplicate whose record key or value differs from the original's.
        conflict_unknown:
          type: boolean
          description: |
            Present and true for a duplicate that may or may not be a conflict. That can happen if
            responses between nodes are lost repeatedly. It also happens to a
            caller without READ on the topic after 10 conflicts, of which it regains one a minute. Send
            the record again later to find out.
        key_schema: {$ref: "#/components/schemas/UsedSchema"}
        value_schema: {$ref: "#/components/schemas/UsedSchema"}
        warnings: {$ref: "#/components/schemas/BodyWarnings"}

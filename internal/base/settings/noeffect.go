package settings

import "math"

// fixedGroup is a set of settings that have no effect in OnceMQ for the same reason.
type fixedGroup struct {
	reason   string
	settings []fixedSetting
}

// fixedSetting is a setting that accepts only its default value.
type fixedSetting struct {
	name  string
	kind  Type
	value string
}

const noShareAssignor = "every member of a share group gets all partitions of its topics"

// fixedTopicSettings are the topic settings that have no effect and no broker equivalent.
var fixedTopicSettings = []fixedGroup{
	{"remote storage is not supported", []fixedSetting{
		{"remote.storage.enable", boolean, "false"},
	}},
}

// fixedBrokerSettings are Kafka's broker settings that have no effect, with Kafka's defaults.
var fixedBrokerSettings = []fixedGroup{
	{"set by a flag of `oncemq serve`", []fixedSetting{
		{"advertised.listeners", list, ""},
		{"broker.id", integer, ""},
		{"broker.rack", text, ""},
		{"listeners", list, ""},
		{"log.dir", list, ""},
		{"log.dirs", list, ""},
		{"node.id", integer, ""},
	}},
	{"TLS is configured per listener: use --tls-cert, --tls-key and --tls-client-ca", []fixedSetting{
		{"listener.security.protocol.map", text, "SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT"},
		{"security.inter.broker.protocol", text, "PLAINTEXT"},
		{"security.providers", text, ""},
		{"ssl.allow.dn.changes", boolean, "false"},
		{"ssl.allow.san.changes", boolean, "false"},
		{"ssl.cipher.suites", list, ""},
		{"ssl.client.auth", text, "none"},
		{"ssl.enabled.protocols", list, "TLSv1.2,TLSv1.3"},
		{"ssl.endpoint.identification.algorithm", text, "https"},
		{"ssl.engine.factory.class", class, ""},
		{"ssl.key.password", password, ""},
		{"ssl.keymanager.algorithm", text, "SunX509"},
		{"ssl.keystore.certificate.chain", password, ""},
		{"ssl.keystore.key", password, ""},
		{"ssl.keystore.location", text, ""},
		{"ssl.keystore.password", password, ""},
		{"ssl.keystore.type", text, "JKS"},
		{"ssl.principal.mapping.rules", text, "DEFAULT"},
		{"ssl.protocol", text, "TLSv1.3"},
		{"ssl.provider", text, ""},
		{"ssl.secure.random.implementation", text, ""},
		{"ssl.trustmanager.algorithm", text, "PKIX"},
		{"ssl.truststore.certificates", password, ""},
		{"ssl.truststore.location", text, ""},
		{"ssl.truststore.password", password, ""},
		{"ssl.truststore.type", text, "JKS"},
	}},
	{"authentication is configured per listener: use --sasl and the --oauth flags", []fixedSetting{
		{"connection.failed.authentication.delay.ms", integer, "100"},
		{"delegation.token.expiry.check.interval.ms", long, "3600000"},
		{"delegation.token.expiry.time.ms", long, "86400000"},
		{"delegation.token.max.lifetime.ms", long, "604800000"},
		{"delegation.token.secret.key", password, ""},
		{"principal.builder.class", class, "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"},
		{"sasl.client.callback.handler.class", class, ""},
		{"sasl.enabled.mechanisms", list, "GSSAPI"},
		{"sasl.jaas.config", password, ""},
		{"sasl.kerberos.kinit.cmd", text, "/usr/bin/kinit"},
		{"sasl.kerberos.min.time.before.relogin", long, "60000"},
		{"sasl.kerberos.principal.to.local.rules", list, "DEFAULT"},
		{"sasl.kerberos.service.name", text, ""},
		{"sasl.kerberos.ticket.renew.jitter", double, "0.05"},
		{"sasl.kerberos.ticket.renew.window.factor", double, "0.8"},
		{"sasl.login.callback.handler.class", class, ""},
		{"sasl.login.class", class, ""},
		{"sasl.login.connect.timeout.ms", integer, ""},
		{"sasl.login.read.timeout.ms", integer, ""},
		{"sasl.login.refresh.buffer.seconds", short, "300"},
		{"sasl.login.refresh.min.period.seconds", short, "60"},
		{"sasl.login.refresh.window.factor", double, "0.8"},
		{"sasl.login.refresh.window.jitter", double, "0.05"},
		{"sasl.login.retry.backoff.max.ms", long, "10000"},
		{"sasl.login.retry.backoff.ms", long, "100"},
		{"sasl.mechanism.controller.protocol", text, "GSSAPI"},
		{"sasl.mechanism.inter.broker.protocol", text, "GSSAPI"},
		{"sasl.oauthbearer.allow.unverified.audience", boolean, "false"},
		{"sasl.oauthbearer.allow.unverified.issuer", boolean, "false"},
		{"sasl.oauthbearer.assertion.algorithm", text, "RS256"},
		{"sasl.oauthbearer.assertion.claim.aud", text, ""},
		{"sasl.oauthbearer.assertion.claim.exp.seconds", integer, "300"},
		{"sasl.oauthbearer.assertion.claim.iss", text, ""},
		{"sasl.oauthbearer.assertion.claim.jti.include", boolean, "false"},
		{"sasl.oauthbearer.assertion.claim.nbf.seconds", integer, "60"},
		{"sasl.oauthbearer.assertion.claim.sub", text, ""},
		{"sasl.oauthbearer.assertion.file", text, ""},
		{"sasl.oauthbearer.assertion.private.key.file", text, ""},
		{"sasl.oauthbearer.assertion.private.key.passphrase", password, ""},
		{"sasl.oauthbearer.assertion.template.file", text, ""},
		{"sasl.oauthbearer.client.credentials.client.id", text, ""},
		{"sasl.oauthbearer.client.credentials.client.secret", password, ""},
		{"sasl.oauthbearer.clock.skew.seconds", integer, "30"},
		{"sasl.oauthbearer.expected.audience", list, ""},
		{"sasl.oauthbearer.expected.issuer", text, ""},
		{"sasl.oauthbearer.jwks.endpoint.refresh.ms", long, "3600000"},
		{"sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", long, "10000"},
		{"sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", long, "100"},
		{"sasl.oauthbearer.jwks.endpoint.url", text, ""},
		{"sasl.oauthbearer.jwt.retriever.class", class, "org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever"},
		{"sasl.oauthbearer.jwt.validator.class", class, "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator"},
		{"sasl.oauthbearer.scope", text, ""},
		{"sasl.oauthbearer.scope.claim.name", text, "scope"},
		{"sasl.oauthbearer.sub.claim.name", text, "sub"},
		{"sasl.oauthbearer.token.endpoint.url", text, ""},
		{"sasl.server.callback.handler.class", class, ""},
		{"sasl.server.max.receive.size", integer, "524288"},
	}},
	{"a partition's leader always verifies a transaction, and waits for the previous one instead of retrying", []fixedSetting{
		{"add.partitions.to.txn.retry.backoff.max.ms", integer, "100"},
		{"add.partitions.to.txn.retry.backoff.ms", integer, "20"},
		{"transaction.partition.verification.enable", boolean, "true"},
	}},
	{"the transaction coordinator schedules its own checks for timeouts and expired IDs", []fixedSetting{
		{"transaction.abort.timed.out.transaction.cleanup.interval.ms", integer, "10000"},
		{"transaction.remove.expired.transaction.cleanup.interval.ms", integer, "3600000"},
	}},
	{"two-phase commit is not supported", []fixedSetting{
		{"transaction.two.phase.commit.enable", boolean, "false"},
	}},
	{"the dead-letter topics of share groups are not created automatically", []fixedSetting{
		{"errors.deadletterqueue.auto.create.topics.enable", boolean, "false"},
	}},
	{noShareAssignor, []fixedSetting{
		{"group.share.assignors", list, "simple"},
	}},
	{"the Kafka Streams group protocol is not supported", []fixedSetting{
		{"group.streams.assignment.interval.ms", integer, "1000"},
		{"group.streams.assignors", list, "sticky"},
		{"group.streams.heartbeat.interval.ms", integer, "5000"},
		{"group.streams.initial.rebalance.delay.ms", integer, "3000"},
		{"group.streams.max.assignment.interval.ms", integer, "15000"},
		{"group.streams.max.heartbeat.interval.ms", integer, "15000"},
		{"group.streams.max.session.timeout.ms", integer, "60000"},
		{"group.streams.max.size", integer, "2147483647"},
		{"group.streams.max.standby.replicas", integer, "2"},
		{"group.streams.min.assignment.interval.ms", integer, "0"},
		{"group.streams.min.heartbeat.interval.ms", integer, "5000"},
		{"group.streams.min.session.timeout.ms", integer, "45000"},
		{"group.streams.num.standby.replicas", integer, "0"},
		{"group.streams.rack.aware.assignment.tags", list, ""},
		{"group.streams.session.timeout.ms", integer, "45000"},
		{"group.streams.topology.description.plugin.class", class, ""},
	}},
	{"each __consumer_offsets partition has one coordinator, which batches the pending appends", []fixedSetting{
		{"group.coordinator.append.linger.ms", integer, "-1"},
		{"group.coordinator.background.threads", integer, "2"},
		{"group.coordinator.cached.buffer.max.bytes", integer, "1048588"},
		{"group.coordinator.threads", integer, "4"},
		{"offsets.commit.timeout.ms", integer, "5000"},
		{"offsets.load.buffer.size", integer, "5242880"},
		{"offsets.topic.compression.codec", integer, "0"},
	}},
	{"the decompression limit is built in", []fixedSetting{
		{"max.decompressed.message.bytes", integer, "2147483639"},
	}},
	{"remote storage is not supported", []fixedSetting{
		{"follower.fetch.last.tiered.offset.enable", boolean, "false"},
		{"remote.fetch.max.wait.ms", integer, "500"},
		{"remote.list.offsets.request.timeout.ms", long, "30000"},
		{"remote.log.index.file.cache.total.size.bytes", long, "1073741824"},
		{"remote.log.manager.copier.thread.pool.size", integer, "10"},
		{"remote.log.manager.copy.max.bytes.per.second", long, "9223372036854775807"},
		{"remote.log.manager.copy.quota.window.num", integer, "11"},
		{"remote.log.manager.copy.quota.window.size.seconds", integer, "1"},
		{"remote.log.manager.expiration.thread.pool.size", integer, "10"},
		{"remote.log.manager.fetch.max.bytes.per.second", long, "9223372036854775807"},
		{"remote.log.manager.fetch.quota.window.num", integer, "11"},
		{"remote.log.manager.fetch.quota.window.size.seconds", integer, "1"},
		{"remote.log.manager.follower.thread.pool.size", integer, "2"},
		{"remote.log.manager.task.interval.ms", long, "30000"},
		{"remote.log.manager.thread.pool.size", integer, "2"},
		{"remote.log.metadata.custom.metadata.max.bytes", integer, "128"},
		{"remote.log.metadata.manager.class.name", text, "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager"},
		{"remote.log.metadata.manager.class.path", text, ""},
		{"remote.log.metadata.manager.impl.prefix", text, "rlmm.config."},
		{"remote.log.metadata.manager.listener.name", text, ""},
		{"remote.log.reader.max.pending.tasks", integer, "100"},
		{"remote.log.reader.threads", integer, "10"},
		{"remote.log.storage.manager.class.name", text, ""},
		{"remote.log.storage.manager.class.path", text, ""},
		{"remote.log.storage.manager.impl.prefix", text, "rsm.config."},
		{"remote.log.storage.system.enable", boolean, "false"},
	}},
	{"quota windows are fixed, there are no callbacks, and connection rates are limited per IP address", []fixedSetting{
		{"alter.log.dirs.replication.quota.window.num", integer, "11"},
		{"alter.log.dirs.replication.quota.window.size.seconds", integer, "1"},
		{"client.quota.callback.class", class, ""},
		{"controller.quota.window.num", integer, "11"},
		{"controller.quota.window.size.seconds", integer, "1"},
		{"max.connection.creation.rate", integer, "2147483647"},
		{"quota.window.num", integer, "11"},
		{"quota.window.size.seconds", integer, "1"},
		{"replication.quota.window.num", integer, "11"},
		{"replication.quota.window.size.seconds", integer, "1"},
	}},
	{"OnceMQ has its own log storage and recovery", []fixedSetting{
		{"cordoned.log.dirs", list, ""},
		{"log.dir.failure.timeout.ms", long, "30000"},
		{"num.replica.alter.log.dirs.threads", integer, ""},
	}},
	{"partitions and metadata are replicated by Raft, which has no such setting", []fixedSetting{
		{"broker.heartbeat.interval.ms", integer, "2000"},
		{"broker.session.timeout.ms", integer, "9000"},
		{"controlled.shutdown.enable", boolean, "true"},
		{"controller.listener.names", list, ""},
		{"controller.quorum.append.linger.ms", integer, "25"},
		{"controller.quorum.auto.join.enable", boolean, "false"},
		{"controller.quorum.bootstrap.servers", list, ""},
		{"controller.quorum.election.backoff.max.ms", integer, "1000"},
		{"controller.quorum.election.timeout.ms", integer, "1000"},
		{"controller.quorum.fetch.max.bytes", integer, "1048576"},
		{"controller.quorum.fetch.snapshot.max.bytes", integer, "1048576"},
		{"controller.quorum.fetch.timeout.ms", integer, "2000"},
		{"controller.quorum.request.timeout.ms", integer, "2000"},
		{"controller.quorum.retry.backoff.ms", integer, "20"},
		{"controller.quorum.voters", list, ""},
		{"controller.socket.timeout.ms", integer, "30000"},
		{"initial.broker.registration.timeout.ms", integer, "60000"},
		{"inter.broker.listener.name", text, ""},
		{"metadata.log.dir", text, ""},
		{"metadata.log.max.record.bytes.between.snapshots", long, "20971520"},
		{"metadata.log.max.snapshot.interval.ms", long, "3600000"},
		{"metadata.log.segment.bytes", integer, "1073741824"},
		{"metadata.log.segment.ms", long, "604800000"},
		{"metadata.max.idle.interval.ms", integer, "500"},
		{"metadata.max.retention.bytes", long, "104857600"},
		{"metadata.max.retention.ms", long, "604800000"},
		{"process.roles", list, ""},
		{"replica.fetch.backoff.ms", integer, "1000"},
		{"replica.fetch.max.bytes", integer, "1048576"},
		{"replica.fetch.min.bytes", integer, "1"},
		{"replica.fetch.response.max.bytes", integer, "10485760"},
		{"replica.fetch.wait.max.ms", integer, "500"},
		{"replica.high.watermark.checkpoint.interval.ms", long, "5000"},
		{"replica.socket.receive.buffer.bytes", integer, "65536"},
		{"replica.socket.timeout.ms", integer, "30000"},
		{"socket.connection.setup.timeout.max.ms", long, "30000"},
		{"socket.connection.setup.timeout.ms", long, "10000"},
	}},
	{"Java plugins and their metrics are not supported", []fixedSetting{
		{"alter.config.policy.class.name", class, ""},
		{"config.providers", list, ""},
		{"create.topic.policy.class.name", class, ""},
		{"kafka.metrics.polling.interval.secs", integer, "10"},
		{"kafka.metrics.reporters", list, ""},
		{"metric.reporters", list, "org.apache.kafka.common.metrics.JmxReporter"},
		{"metrics.num.samples", integer, "2"},
		{"metrics.recording.level", text, "INFO"},
		{"metrics.sample.window.ms", long, "30000"},
		{"telemetry.max.bytes", integer, "1048576"},
	}},
	{"the operating system's socket buffers and built-in limits apply", []fixedSetting{
		{"early.start.listeners", list, ""},
		{"max.request.partition.size.limit", integer, "2000"},
		{"request.timeout.ms", integer, "30000"},
		{"socket.listen.backlog.size", integer, "50"},
	}},
	{"topic deletion is always enabled", []fixedSetting{
		{"delete.topic.enable", boolean, "true"},
	}},
}

// harmlessGroup is a set of settings whose values make no difference in OnceMQ for the same reason.
type harmlessGroup struct {
	reason   string
	settings []harmlessSetting
}

// harmlessSetting is a setting with Kafka's default and range. A boolean has the range 0 to 1.
type harmlessSetting struct {
	name     string
	kind     Type
	value    string
	min, max int64
	dynamic  bool
}

// harmlessTopicSettings are the harmless topic settings that have no broker equivalent.
var harmlessTopicSettings = []harmlessGroup{
	{"applies only with remote storage, which is not supported", []harmlessSetting{
		{"remote.log.copy.disable", boolean, "false", 0, 1, dynamic},
		{"remote.log.delete.on.disable", boolean, "false", 0, 1, dynamic},
	}},
}

// harmlessBrokerSettings are the harmless broker settings.
var harmlessBrokerSettings = []harmlessGroup{
	{"every batch is fsynced before it is acknowledged", []harmlessSetting{
		{"log.flush.interval.messages", long, "9223372036854775807", 1, math.MaxInt64, dynamic},
		{"log.flush.interval.ms", long, "9223372036854775807", 0, math.MaxInt64, dynamic},
		{"log.flush.offset.checkpoint.interval.ms", integer, "60000", 0, math.MaxInt32, static},
		{"log.flush.scheduler.interval.ms", long, "9223372036854775807", math.MinInt64, math.MaxInt64, static},
		{"log.flush.start.offset.checkpoint.interval.ms", integer, "60000", 0, math.MaxInt32, static},
	}},
	{"tunes Kafka's log files; OnceMQ has its own", []harmlessSetting{
		{"log.index.interval.bytes", integer, "4096", 0, math.MaxInt32, dynamic},
		{"log.index.size.max.bytes", integer, "10485760", 4, math.MaxInt32, dynamic},
		{"log.preallocate", boolean, "false", 0, 1, dynamic},
		{"log.roll.jitter.hours", integer, "0", 0, math.MaxInt32, static},
		{"log.roll.jitter.ms", long, "0", 0, math.MaxInt64, dynamic},
		{"log.segment.delete.delay.ms", long, "60000", 0, math.MaxInt64, dynamic},
	}},
	{"the log cleaner sizes its own buffers", []harmlessSetting{
		{"log.cleaner.io.buffer.load.factor", double, "0.9", 0, math.MaxInt64, dynamic},
		{"log.cleaner.io.buffer.size", integer, "524288", 0, math.MaxInt32, dynamic},
	}},
	{"applies only with remote storage, which is not supported", []harmlessSetting{
		{"log.local.retention.bytes", long, "-2", -2, math.MaxInt64, dynamic},
		{"log.local.retention.ms", long, "-2", -2, math.MaxInt64, dynamic},
		{"log.remote.copy.lag.bytes", long, "-1", -1, math.MaxInt64, dynamic},
		{"log.remote.copy.lag.ms", long, "0", -1, math.MaxInt64, dynamic},
	}},
	{"the transaction coordinator sizes its own buffers", []harmlessSetting{
		{"transaction.state.log.load.buffer.size", integer, "5242880", 1, math.MaxInt32, static},
	}},
	{noShareAssignor, []harmlessSetting{
		{"group.share.assignment.interval.ms", integer, "1000", 0, math.MaxInt32, dynamic},
		{"group.share.max.assignment.interval.ms", integer, "15000", 0, math.MaxInt32, static},
		{"group.share.min.assignment.interval.ms", integer, "0", 0, math.MaxInt32, static},
	}},
	{"there is no share coordinator, because each partition stores the state of its share groups", []harmlessSetting{
		{"share.coordinator.append.linger.ms", integer, "-1", -1, math.MaxInt32, static},
		{"share.coordinator.cached.buffer.max.bytes", integer, "1048588", 512 << 10, math.MaxInt32, dynamic},
		{"share.coordinator.load.buffer.size", integer, "5242880", 1, math.MaxInt32, static},
		{"share.coordinator.snapshot.update.records.per.snapshot", integer, "500", 0, 500, static},
		{"share.coordinator.state.topic.compression.codec", integer, "0", math.MinInt32, math.MaxInt32, static},
		{"share.coordinator.state.topic.min.isr", short, "2", 1, math.MaxInt16, static},
		{"share.coordinator.state.topic.num.partitions", integer, "50", 1, math.MaxInt32, static},
		{"share.coordinator.state.topic.replication.factor", short, "3", 1, math.MaxInt16, static},
		{"share.coordinator.state.topic.segment.bytes", integer, "104857600", 1, math.MaxInt32, static},
		{"share.coordinator.threads", integer, "1", 1, math.MaxInt32, static},
		{"share.coordinator.write.timeout.ms", integer, "5000", 1, math.MaxInt32, static},
	}},
	{"there are no fixed thread pools", []harmlessSetting{
		{"num.recovery.threads.per.data.dir", integer, "2", 1, math.MaxInt32, dynamic},
		{"num.replica.fetchers", integer, "1", 1, math.MaxInt32, dynamic},
		{"background.threads", integer, "10", 1, math.MaxInt32, dynamic},
		{"delete.records.purgatory.purge.interval.requests", integer, "1", math.MinInt32, math.MaxInt32, static},
		{"fetch.purgatory.purge.interval.requests", integer, "1000", math.MinInt32, math.MaxInt32, static},
		{"num.io.threads", integer, "8", 1, math.MaxInt32, dynamic},
		{"num.network.threads", integer, "3", 1, math.MaxInt32, dynamic},
		{"producer.purgatory.purge.interval.requests", integer, "1000", math.MinInt32, math.MaxInt32, static},
		{"queued.max.requests", integer, "500", 1, math.MaxInt32, static},
		{"share.fetch.purgatory.purge.interval.requests", integer, "1000", math.MinInt32, math.MaxInt32, static},
	}},
	{"a node has one data directory, so no replica moves between directories", []harmlessSetting{
		{"replica.alter.log.dirs.io.max.bytes.per.second", long, "9223372036854775807", 0, math.MaxInt64, dynamic},
	}},
	{"socket buffers are sized automatically", []harmlessSetting{
		{"socket.receive.buffer.bytes", integer, "102400", math.MinInt32, math.MaxInt32, static},
		{"socket.send.buffer.bytes", integer, "102400", math.MinInt32, math.MaxInt32, static},
	}},
}

func flattenHarmless(groups []harmlessGroup) (list []Setting) {
	for _, g := range groups {
		for _, s := range g.settings {
			list = append(list, Setting{
				Name: s.name, Type: s.kind, Default: s.value, Min: s.min, Max: s.max, Dynamic: s.dynamic, Help: g.reason,
			})
		}
	}
	return list
}

func flattenFixed(reasons []fixedGroup) (list []Setting) {
	for _, r := range reasons {
		for _, p := range r.settings {
			list = append(list, Setting{Name: p.name, Type: p.kind, Default: p.value, Help: r.reason})
		}
	}
	return list
}

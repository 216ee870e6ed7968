// Package nodesim tests whole brokers in virtual time. It contains only tests.
//
// Three brokers (package broker: node, metadata, retention, group coordinator, request handlers)
// run in a testing/synctest bubble, on in-memory disks and an in-memory network. Clients drive
// them through the Kafka protocol and record each request in a history, while links are cut or
// delayed, nodes restart or lose power, up to two nodes get other settings, and one gets a wrong
// clock. The checker then reads nothing but that history.
//
// A second kind of run, a trial, has partial failures: one disk operation or one direction of a
// link hangs, crawls or fails, while a majority stays healthy. The checker then also limits how
// long clients wait and how often leaders change.
//
// A third kind, a drill, has storage faults and an operator who follows docs/reference/recovery.md.
// A record may then disappear only if the operator has confirmed a command that names its offset.
// Each episode runs on each feature: plain, compacted, keyed and transactional topics. Most
// also run on four and five nodes.
//
// Three more features are mirrors of a scripted Kafka source, which two copiers fill throughout an
// episode. Every read of a mirror is compared with the source, and the drill ends with a promotion.
//
// In a share drill, each topic of the feature also has a share group with a dead-letter topic. Every
// record must be accepted or have a dead letter, and may return only after an operator's command.
// With slow workers, a record may be given up only if a worker has failed its last attempt. In an
// ordered queue, a record is delivered only after its key's previous one was accepted or skipped.
//
// A takeover has two clusters, a source and its standby, and an episode on either. It ends with a
// promotion and a resend. Every acknowledged payment must then be stored once, and be processed by a
// consumer group and by a share group.
//
// An outage drill adds disks of limited size, and probes whose waits are checked. A partition with a
// healthy majority must accept writes and transactions and serve its share group, every transaction
// must end, and no copy may take a node to its low-water mark.
//
// In most seeds of every kind, removed files are freed in steps, which the disks judge. Two more tests
// require that background work finishes on slow disks, and does not wait on a nearly full one.
//
// The last kind follows a cluster through years of daily jobs and restarts. What it uses must depend
// only on what is alive, and whatever should have expired must be gone.
//
//	go test -tags integration ./test/nodesim                                             # scenarios and a few seeds
//	go test -tags integration ./test/nodesim -run TestSeeds -seeds 500 -first-seed 1000  # a long run
//	go test -tags integration ./test/nodesim -run TestPartialFailure -all-faults         # each partial failure
//	go test -tags integration ./test/nodesim -run TestDrill -all-features -drill-seeds 5  # each drill on each feature
//	go test -tags integration ./test/nodesim -run TestOutage -all-faults -drill-seeds 3  # each outage on each size
//	go test -tags integration ./test/nodesim -run TestMirror -all-features -drill-seeds 5 # sources and promotions
//	go test -tags integration ./test/nodesim -run TestShare -all-features -drill-seeds 5  # each drill with share groups
//	go test -tags integration ./test/nodesim -run TestTakeover -all-features -drill-seeds 5 # each drill on two clusters
//	go test -tags integration ./test/nodesim -run TestYears -months 24 -v                # two years
//	go run ./test/sim --planted --only nodes:                          # planted bugs must be found
//
// A seed fixes the random choices but not the goroutine schedule, so a failure may need several
// runs to recur. The checker accepts every outcome that some legal schedule explains.
//
//	network, clock, cluster         the simulated machines
//	client, history                 Kafka requests and their record
//	topics, register, checker       the checker; planted_test.go tests it with planted histories
//	workload, faults, seeds         the random test
//	compaction                      its compacted topic, with a model of its own
//	keys, keyscenarios              its topic with dedup.scope=topic, and scripted failures of one
//	transactions                    counters that transactions must advance exactly once
//	scenarios                       scripted failures with the expected results
//	security                        users, ACL changes, quotas and foreign producer IDs
//	probes, partialfaults, partial  the clients, faults and tests of trials
//	liveness                        the checker's rules for trials
//	drill, episodes, drillclients   the tests, episodes and clients of drills
//	features, rules                 the kinds of topic on which each episode runs, and their rules
//	session, transactor             connections that delay requests, and transactional clients
//	corruption, operator, plans     the storage faults, the operator, and what that operator confirms
//	inodes                          the episode with files on which the disk fails
//	freeing, pacing                 the rules for removed files, and the tests of slow and nearly full disks
//	backup, changes                 episodes with backups, and with moves and changed settings
//	outages, availability, disks    the episodes, probes and disks of outage drills
//	source, sourcelog, sourceserver the source of mirrors: its applications, its logs and its protocol
//	standby, audit, mirrorrules     the copiers, the reads of mirrors, and their rules
//	mirror, promotion               the source's episodes, and the promotion that ends a drill
//	shares, queue                   the episodes of share groups, and what the operator does with those
//	member, worker                  their requests, and the members that acknowledge at random
//	slowworkers, crew, consumer     the episodes of slow workers, those workers, and their client library
//	sharerules, attempts            the rules for a group's records, and for their attempts
//	takeover                        two clusters, and the cutover from one to the other
//	payments, paymentrules          the application that moves, and its rules
//	years, dailyjobs                the calendar of a cluster's years, and the jobs of its clients
//	expired, footprint              the monthly checks of what is left, and of what the nodes use
//	watchdog                        explains a stop of virtual time
package nodesim

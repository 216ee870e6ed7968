package outbox

import "time"

// DefaultPollInterval is the default of Config.PollInterval.
const DefaultPollInterval = 20 * time.Millisecond

const (
	// TablesMax limits the tables that a relay serves.
	TablesMax = 1000
	// TopicsMax limits the topics of each table.
	TopicsMax = 1000

	topicNameBytesMax = 249
)

const (
	// A round reads up to roundRowsMax rows with roundBytesMax bytes, or one larger row. Each row
	// of a record key takes a round trip, so a key is busy once it has keyRowsMax rows or
	// keyBytesMax bytes.
	roundRowsMax  = 10_000
	roundBytesMax = 4 << 20
	keyRowsMax    = 64
	keyBytesMax   = roundBytesMax / 2
	// rowBytesMax is just below the default of socket.request.max.bytes. A broker closes the connection
	// at a larger request, which the relay would take for an outage.
	rowBytesMax = 99 << 20
	// chunkRowsMax limits the rows that are started, sent or marked together.
	chunkRowsMax = 2000
	// skippedKeysMax limits the busy record keys that a round leaves out.
	skippedKeysMax = 100
	// relayBytesMax limits the rows of all rounds. A row counts as at most half of it, so that it
	// need not wait for all other topics.
	relayBytesMax = 64 << 20

	deleteRowsMax = 1000
	// sampleRowsMax limits the rows before a resend that are looked up in the topic.
	sampleRowsMax = 100
)

const (
	// The polls slow down by a hundredth of the time without rows, up to idlePollInterval.
	idlePollInterval = 250 * time.Millisecond
	// The polls of all tables together are at least tablePollInterval apart.
	tablePollInterval = 2 * time.Millisecond
	// tableCheckInterval is the time between two checks of a table's indexes, and between two searches
	// for tables that no relay serves.
	tableCheckInterval = 15 * time.Second
	// checkInterval is the time between two checks of a topic, and retryInterval that after a
	// failure.
	checkInterval = 3 * time.Second
	retryInterval = time.Second
	leaseDuration = 10 * time.Second
	// deleteTimeMax is the time after which a check deletes no further batch.
	deleteTimeMax = time.Second
	// stopTimeout is how long a relay that stops may take to finish its rounds, and then to release
	// its leases.
	stopTimeout = 5 * time.Second

	inspectTimeout  = 15 * time.Second
	requestTimeout  = 10 * time.Second
	deliveryTimeout = 20 * time.Second
	sendTimeout     = deliveryTimeout + 5*time.Second
)

const (
	// permitDuration is how long after the start of a topic's check a relay may write to it.
	permitDuration = time.Minute
	// windowMarginMin is the least time for which a topic must still remember a row's key when the
	// row is read. It covers the permit, and as long again for a request that the network or the
	// broker delays.
	windowMarginMin = 2 * permitDuration
	// windowMin leaves a new row some time for retries.
	windowMin = windowMarginMin + 2*time.Minute

	// lossTimeMin is less than a node takes to stop, give up records and serve again. It spares a busy topic
	// with other producers a lookup for each of its batches.
	lossTimeMin = time.Second
	// clockSkewMax is by how much the clocks of the database and a relay may differ.
	clockSkewMax = time.Minute
	// checkpointMargin is how long before a checkpoint a resend begins. It covers the time that the
	// database takes to mark a row, and small differences between clocks.
	checkpointMargin = 10 * time.Minute
	// plannedMargin replaces it after a planned promotion, where new rows should not wait for a
	// long resend.
	plannedMargin = time.Minute
)

// Package txnrules is the transaction coordinator of one partition of __transaction_state, as a
// pure state machine. It has no clock, goroutine, file or randomness of its own.
//
//	Replay, FinishReplay      load the state from the log
//	Init, Add, Join, End      handle requests, which may have to wait
//	Outcome, Describe, List   read the state
//	Pause, Resume             hold back commit decisions for a backup
//	MarkerDone                reports an attempt to write a marker
//	Deadline, Advance         fire timeouts and retries
//	CountDowntime             shortens the timeouts by the time before the load
//	Expire                    removes idle transactional IDs
//	TakeRecords               records to append to the log
//	TakeEffects               markers to send, and decisions to count
//	LiveRecords               the current state as records, in chunks, for rewriting the log
//
// The state runs ahead of the log. After any call, the caller takes the records and effects. It
// acts on a Reply, an effect or a read only once all records up to then are committed, and discards
// the Machine if an append fails. A read, and a Reply with Confirm, also waits for a ReadIndex
// round.
//
// A transaction takes these steps. Package txncoord runs the Machine, and package txncalls carries
// the joins and markers between it and the partitions.
//
//  1. Init gives the producer its pair of producer ID and epoch, which fences all earlier pairs.
//  2. Add or Join begins the transaction, and lists a partition as its participant. That
//     partition's leader stores the first batch only after its Join (partition/txnjoin.go).
//  3. End decides, and responds without waiting for the markers.
//  4. Each participant gets a marker (partition/txnmarker.go), until MarkerDone reports a success.
//
// A new client is one that implements KIP-890: its joins add the participants, and each End raises
// its epoch. An old client adds them itself, and keeps its epoch from one transaction to the next.
//
// A transactional ID remembers two transactions, the ongoing one and the last one. The next
// transaction begins only once the last one has all its markers. A record from before cluster
// version 4 can still have both an ongoing transaction and missing markers. That transaction cannot
// end before they are written. Otherwise the coordinator would forget a commit, and a participant that
// asked for its Outcome would abort its part.
//
// Invariants:
//
//  1. A marker is sent only for a committed decision, and a decision never changes.
//  2. A transaction is remembered until all its participants have its marker.
//  3. Init, Add and Join succeed only once the last transaction has all its markers.
//  4. A timeout continues from one Machine to the next, and no step of Env.WallClock changes it.
//  5. The pairs of a transactional ID never repeat, and no Reply has epoch 32767.
//  6. One record holds all of an ID's state, so every prefix of the log is a valid state.
//  7. Memory is limited: Settings.BytesMax for the IDs, and waitingMax for waiting requests.
//  8. No timer is set unless a transaction is open, lacks markers, or commits are paused.
//  9. Once an Add or End has used a pair on a connection, no older one begins, extends or ends a
//     transaction of that pair.
//  10. Every change to the stored state is in the next TakeRecords, so the next Machine knows
//     whatever a Reply or a read has reported. A pause is not stored, and Resume reports its loss.
//  11. Only finished IDs are evicted, and their pairs stay fenced until they would have expired.
//  12. No request evicts an ID of a principal that holds less than its own, unless both are small.
package txnrules

// Package loglimit bounds the size of the log, which may share a disk with the data.
//
// A Limiter is for a line that repeats, such as an error on every client retry. The caller asks it
// before logging, and adds the number of dropped lines as the attribute "suppressed".
//
// A Summarizer is for events that can affect thousands of partitions or consumer groups at once. It
// wraps a logger, writes the first lines of each message from a goroutine of its own, and reports
// the rest in one summary line.
//
// Bound wraps a logger and limits the length of each value, whatever a client has put into it.
//
// Invariants:
//
//  1. A Limiter allows at most Lines lines per key in an interval, which starts with its first
//     line.
//  2. Each suppressed line is counted once: with the next allowed line of its key or, if the key
//     is not tracked, of any key.
//  3. A Summarizer writes at most BurstLines info and warning lines per message in an Interval, and
//     then one summary. It passes errors and debug lines on unchanged.
//  4. Every line given to a Summarizer is written or counted in a summary, at the latest by Close.
//     A summary needs no later line to trigger it.
//  5. Until Close, logging an info or warning line through a Summarizer never waits for the output.
//  6. Memory is bounded, even while the output blocks: both track at most MaxKeys keys or messages.
//  7. The caller supplies the clock.
package loglimit

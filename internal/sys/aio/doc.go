// Package aio makes a write durable with Linux's asynchronous I/O, and waits for it in the Go
// runtime's poller.
//
// During a blocking system call the runtime's monitor thread wakes every 70 µs or so. For a small
// direct write and its sync, that costs about three times the CPU of the I/O itself.
package aio

// Package faultdisk injects disk faults into a real process, without privileges: it delays, hangs
// or fails selected file operations, limits the disk's size, and cuts its power.
//
// The process runs on the file system that Serve returns. The test holds a Remote, which passes the
// faults to a starting process in its environment, and to a running one over loopback HTTP.
//
//  1. A change is in effect when the Remote's method returns.
//  2. Faults outlive the process: a restarted process has them from its first operation.
//  3. Removing a rule releases the operations that it holds, and they then run normally.
//  4. Bytes that were fsynced are never changed.
package faultdisk

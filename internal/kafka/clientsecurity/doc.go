// Package clientsecurity turns the security properties of Kafka's Java client and of librdkafka into
// a connection with TLS and a SASL login, and explains why such a connection fails.
//
// Invariants:
//
//  1. Only security.protocol decides whether TLS and SASL are used, and a failure never weakens it.
//     TLS or SASL properties without security.protocol are an error.
//  2. A property that would restrict which brokers are trusted is honored or rejected.
//  3. No error or warning contains a password, a key or a token, or a value that could be one.
//  4. The connections with which Explain examines a port carry no password or token.
//
// A nil *Config is PLAINTEXT.
package clientsecurity

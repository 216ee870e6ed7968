// Package producerconfig holds what package producer and `oncemq produce` share: Kafka's producer
// properties, the rules across them, the size of a record in a request, and which topics take
// idempotency keys.
//
// Invariants:
//
//  1. A property has its effect, describes what the producer does anyway, or is an error.
//  2. The same properties always give the same error.
//  3. An error contains no value that may be a secret.
//  4. franz-go accepts every Config that Reconcile accepts.
package producerconfig

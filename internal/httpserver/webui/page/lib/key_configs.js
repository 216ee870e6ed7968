// @ts-check
// The topic settings with which the console's forms and snippets turn on idempotency keys.

/**
 * The settings of `oncemq topic create --idempotency-keys`. A Go test compares the two.
 *
 * @type {Record<string, string>}
 */
export const recommendedKeys = {
  "dedup.by": "header",
  "dedup.header.match": "ignore-case",
  "dedup.scope": "topic",
  "dedup.conflict": "dead-letter",
};

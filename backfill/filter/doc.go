// Package filter connects a backfill worker's proxy to the rules in package part. It shows them the application's
// requests and the upstream's Fetch responses, and pauses any other group that the application joins.
package filter

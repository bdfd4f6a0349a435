// Package health is the model of a consumer group's health that the commands, the dashboard and the metrics share. It
// measures nothing and prints nothing.
//
// status.go has the only table of statuses, and [StatusWith], which decides the one that a group shows. groups.go has
// what a scan of package lag measures. Package report adds to that, and package tracing exports it.
package health

// Package job implements 'wait-job', which waits for the result of a Job from 'manifest --backfill' (command.go).
//
// It only reads, and does so with the user's kubectl (kubectl.go), so it needs no credentials of its own. It reports the parts
// that wait for a lost node (nodes.go), checks how the application has ended in each (exits.go), and takes the next step from
// the Job's own range file (result.go).
package job

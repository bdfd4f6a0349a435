// Package quiet finds out whether an application is still working, without its help.
//
// A [Sampler] reads from Linux's /proc what some processes do each second: how often their threads wake up, how much CPU
// they use, and how many write calls they make (sampler.go, processes.go). A [Judge] compares the latest of those samples
// with the ones from a time when the application was idle (judge.go).
//
// Wake-ups are counted for each thread name, because a runtime's own threads can be busier than the work, as Java's
// are. What all threads have beyond their idle levels is added up too (spread.go). Wake-ups are the main measure: Linux
// does not count send(2) as a write, and shows a process's writes only to its own user.
package quiet

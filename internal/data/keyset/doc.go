// Package keyset records which rows a gap has written, by their keys, and what logs have shown of them since: who wrote or
// deleted them, and when. Many keys are kept on disk.
package keyset

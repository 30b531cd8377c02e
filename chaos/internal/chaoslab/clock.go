package chaoslab

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strconv"
	"strings"
	"time"

	"healer/chaos/fault"
)

// A process reads the time with a function that the kernel maps into it, the vDSO's
// clock_gettime. That page becomes the process's own copy as soon as somebody writes to
// it, so a debugger can put other code there: the system call, plus a number of seconds
// for the wall clock. The monotonic clock stays right.

// clockAble returns why clocks cannot be changed here, or nil.
func clockAble() error {
	if runtime.GOARCH != "amd64" {
		return fault.Unable("the code for a clock that is wrong is for x86-64", "run on such a machine")
	}
	return nil
}

// wrongClock is clock_gettime(edi clock, rsi result) with an offset in seconds.
func wrongClock(offset time.Duration) []byte {
	code := []byte{
		0xb8, 228, 0, 0, 0, // mov eax, SYS_clock_gettime
		0x0f, 0x05, // syscall
		0x85, 0xff, // test edi, edi: CLOCK_REALTIME is 0
		0x75, 13, // jne end
		0x49, 0xbb, 0, 0, 0, 0, 0, 0, 0, 0, // mov r11, seconds
		0x4c, 0x01, 0x1e, // add [rsi], r11
		0xc3, // end: ret
	}
	binary.LittleEndian.PutUint64(code[13:], uint64(int64(offset/time.Second)))
	return code
}

// setClock makes the clock of a stopped process wrong by the offset, or right again at
// zero. It returns busy, and changes nothing, while a thread executes that code.
func setClock(pid int, offset time.Duration) (busy bool, err error) {
	if err := clockAble(); err != nil {
		return false, err
	}
	begin, image, err := vdso(pid)
	if err != nil {
		return false, fmt.Errorf("the clock of process %d: %w", pid, err)
	}
	_, right, err := vdso(os.Getpid()) // the original code
	if err != nil {
		return false, err
	}
	at, err := clockSymbol(right)
	if err != nil {
		return false, err
	}
	code := wrongClock(offset)
	if offset == 0 {
		code = right[at : at+len(code)]
	}
	busy, err = inside(pid, begin+uint64(at), len(code))
	if busy || err != nil {
		return busy, err
	}
	if bytes.Equal(image[at:at+len(code)], code) {
		return false, nil
	}
	mem, err := os.OpenFile(fmt.Sprintf("/proc/%d/mem", pid), os.O_RDWR, 0)
	if err != nil {
		return false, fault.Unable(err.Error(), "run as root, or allow tracing of children (kernel.yama.ptrace_scope <= 1)")
	}
	defer mem.Close() //nolint:errcheck // only the write matters
	if _, err := mem.WriteAt(code, int64(begin)+int64(at)); err != nil {
		return false, fmt.Errorf("the clock of process %d: %w", pid, err)
	}
	return false, nil
}

// vdso reads the vDSO of a process.
func vdso(pid int) (begin uint64, image []byte, err error) {
	maps, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid))
	if err != nil {
		return 0, nil, err
	}
	for line := range strings.Lines(string(maps)) {
		if !strings.HasSuffix(strings.TrimSpace(line), "[vdso]") {
			continue
		}
		var end uint64
		if _, err := fmt.Sscanf(line, "%x-%x", &begin, &end); err != nil {
			return 0, nil, err
		}
		mem, err := os.Open(fmt.Sprintf("/proc/%d/mem", pid))
		if err != nil {
			return 0, nil, err
		}
		defer mem.Close() //nolint:errcheck // it is only read
		image = make([]byte, end-begin)
		_, err = io.ReadFull(io.NewSectionReader(mem, int64(begin), int64(end-begin)), image)
		return begin, image, err
	}
	return 0, nil, errors.New("the kernel maps no vDSO into it")
}

// clockSymbol returns the function's offset in the image, which is an ELF file.
func clockSymbol(image []byte) (int, error) {
	file, err := elf.NewFile(bytes.NewReader(image))
	if err != nil {
		return 0, fmt.Errorf("the vDSO: %w", err)
	}
	symbols, err := file.DynamicSymbols()
	for _, s := range symbols {
		if s.Name == "__vdso_clock_gettime" && s.Value+64 < uint64(len(image)) {
			return int(s.Value), nil
		}
	}
	return 0, errors.Join(errors.New("the vDSO has no clock_gettime"), err)
}

// inside reports whether a thread of the stopped process is in the middle of the code:
// the last two fields of its "syscall" file are the stack pointer and the program
// counter.
func inside(pid int, at uint64, size int) (bool, error) {
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	if err != nil {
		return false, err
	}
	for _, t := range threads {
		b, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%s/syscall", pid, t.Name()))
		if err != nil {
			return false, err
		}
		words := strings.Fields(string(b))
		last := words[len(words)-1]
		if last == "running" {
			return true, nil
		}
		pc, err := strconv.ParseUint(strings.TrimPrefix(last, "0x"), 16, 64)
		if err != nil {
			return false, err
		}
		if pc >= at && pc < at+uint64(size)+64 {
			return true, nil
		}
	}
	return false, nil
}

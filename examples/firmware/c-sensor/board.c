/* Arm's MPS2 with a Cortex-M3, as QEMU emulates it. It has no flash, no backup registers and no deep
 * sleep, so memory that a reset spares stands in for the first two. Sleep moves the clock ahead, and
 * ends with a byte on the console. If that is a B, the battery was changed meanwhile. */
#include "board.h"

typedef struct { uint32_t data, state, control, interrupt, divisor; } uart;
typedef struct { uint64_t clock_ms; uint32_t flag, starts, is_asleep; } backup;

#define LINE ((volatile uart *)0x40004000)
#define CONSOLE ((volatile uart *)0x40005000)
#define SYSTICK ((volatile uint32_t *)0xe000e010)
#define INTERRUPTS_ON (*(volatile uint32_t *)0xe000e100)
#define RESET_CONTROL (*(volatile uint32_t *)0xe000ed0c)
#define BACKUP ((volatile backup *)0x20008000)
#define PARTITION ((volatile uint8_t *)0x20010000)

enum { CORE_HZ = 25000000, TX_FULL = 1, RX_FULL = 2, SECTOR_BYTES = 4096 };

static volatile uint32_t awake_ms;

/* QEMU holds bytes back until they are read. A real UART needs a ring that its interrupt fills. */
static ptrdiff_t read_line(void *, uint8_t *bytes, size_t size) {
    size_t len = 0;
    while (len < size && (LINE->state & RX_FULL)) bytes[len++] = (uint8_t)LINE->data;
    return (ptrdiff_t)len;
}

static void put(volatile uart *port, uint8_t byte) {
    port->data = byte;
    while (port->state & TX_FULL) {}
}

static ptrdiff_t write_line(void *, const uint8_t *bytes, size_t size) {
    for (size_t i = 0; i < size; i++) put(LINE, bytes[i]);
    return (ptrdiff_t)size;
}

static int read_flash(void *, uint32_t offset, uint8_t *bytes, size_t size) {
    for (size_t i = 0; i < size; i++) bytes[i] = PARTITION[offset + i];
    return 0;
}

static int write_flash(void *, uint32_t offset, const uint8_t *bytes, size_t size) {
    for (size_t i = 0; i < size; i++) PARTITION[offset + i] &= bytes[i];
    return 0;
}

static int erase_flash(void *, uint32_t offset, size_t size) {
    for (size_t i = 0; i < size; i++) PARTITION[offset + i] = 0xff;
    return 0;
}

const fw_line board_line = {NULL, read_line, write_line, NULL};
const fw_flash board_flash = {NULL, read_flash, write_flash, erase_flash, 4 * SECTOR_BYTES, 4, SECTOR_BYTES};

uint64_t board_now_ms() { return BACKUP->clock_ms + awake_ms; }

int board_has_flag() { return BACKUP->flag != 0; }
void board_set_flag() { BACKUP->flag = 1; }

/* These bytes only differ at each start. A product asks its random generator. */
void board_random(uint8_t bytes[8]) {
    for (int i = 0; i < 8; i++) bytes[i] = (uint8_t)(BACKUP->starts >> 8 * (i % 4));
}

uint32_t board_measure() { return BACKUP->starts; }

void board_log(const char *label, const void *bytes, size_t size) {
    while (*label) put(CONSOLE, (uint8_t)*label++);
    for (size_t i = 0; i < size; i++) put(CONSOLE, ((const uint8_t *)bytes)[i]);
    put(CONSOLE, '\n');
}

void board_rest() { __asm__ volatile("wfi"); }

void board_sleep(uint32_t ms) {
    BACKUP->clock_ms += ms;
    BACKUP->is_asleep = 1;
    board_reset();
}

void board_reset() {
    BACKUP->clock_ms += awake_ms;
    RESET_CONTROL = 0x05fa0004;
    for (;;) board_rest();
}

int main();
extern uint8_t data_start[], data_source[], data_size[], bss_start[], bss_size[];

void start() {
    for (size_t i = 0; i < (size_t)data_size; i++) data_start[i] = data_source[i];
    for (size_t i = 0; i < (size_t)bss_size; i++) bss_start[i] = 0;
#ifdef __ARM_FP
    *(volatile uint32_t *)0xe000ed88 |= 0xf << 20; /* Turn the FPU on. */
#endif
    LINE->divisor = CONSOLE->divisor = CORE_HZ / 115200;
    LINE->control = 11; /* Send, receive, and interrupt at each byte. */
    CONSOLE->control = 3;
    INTERRUPTS_ON = 1;
    SYSTICK[1] = CORE_HZ / 1000 - 1;
    SYSTICK[0] = 7;
    if (BACKUP->is_asleep) {
        board_log("asleep", NULL, 0);
        while (!(CONSOLE->state & RX_FULL)) board_rest();
        if (CONSOLE->data == 'B') {
            BACKUP->clock_ms = 0;
            BACKUP->flag = 0;
        }
    }
    BACKUP->is_asleep = 0;
    BACKUP->starts++;
    main();
}

static void on_tick() { awake_ms++; }
static void on_byte() { LINE->interrupt = RX_FULL; }

/* memory.ld puts the stack pointer in front. */
[[gnu::section(".vectors"), gnu::used]]
static void (*const vectors[])() = {start, [14] = on_tick, [15] = on_byte};

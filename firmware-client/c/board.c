/* A stand-in for a board on an RS-485 line, with its outbox in flash. Standard input is its UART,
 * which must not block, and a file is its flash. It is the device press-7 at address 7.
 * usage: board FLASH queue MESSAGE…   queues the messages, and loses its power
 *        board FLASH send             sends what the flash has
 *        board FLASH sealed           the same, but only in a sealed session
 *        board FLASH reset            with its outbox in RAM: confirms a command, prints it, and ends
 * If the name of FLASH has stm32l0 in it, the chip erases to zero, in pages of 128 bytes. */
#include <assert.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/random.h>
#include <time.h>
#include <unistd.h>

#include "firmware_client.h"
#include "inverted_flash.h"

constexpr uint32_t FLASH_BYTES = 16384;
constexpr uint32_t PAGE_BYTES = 2048;
constexpr uint32_t WORD_BYTES = 8;
constexpr uint32_t L0_PAGE_BYTES = 128;

static const uint8_t KEY[16] = {7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7};

static uint64_t now_ms() {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
}

static int read_flash(void *file, uint32_t offset, uint8_t *bytes, size_t size) {
    return pread(*(int *)file, bytes, size, offset) != (ssize_t)size;
}

static int write_flash(void *file, uint32_t offset, const uint8_t *bytes, size_t size) {
    assert(offset % WORD_BYTES == 0 && size % WORD_BYTES == 0);
    return pwrite(*(int *)file, bytes, size, offset) != (ssize_t)size;
}

static int erase_flash(void *file, uint32_t offset, size_t size) {
    uint8_t page[PAGE_BYTES];
    memset(page, 0xff, sizeof page);
    for (size_t done = 0; done < size; done += PAGE_BYTES)
        if (write_flash(file, offset + (uint32_t)done, page, sizeof page) != 0) return -1;
    return 0;
}

static int erase_l0(void *file, uint32_t offset, size_t size) {
    static const uint8_t page[L0_PAGE_BYTES];
    assert(offset % sizeof page == 0 && size == sizeof page);
    return write_flash(file, offset, page, sizeof page);
}

/* An error of a UART is noise, and no reason to stop. */
static ptrdiff_t read_uart(void *, uint8_t *bytes, size_t size) {
    ssize_t len = read(STDIN_FILENO, bytes, size);
    return len < 0 ? 0 : len;
}

static ptrdiff_t write_uart(void *, const uint8_t *bytes, size_t size) {
    ssize_t len = write(STDIN_FILENO, bytes, size);
    return len < 0 ? 0 : len;
}

static const char *send_all(fw_client *client) {
    fw_line line = {nullptr, read_uart, write_uart, nullptr};
    for (uint64_t end = now_ms() + 30000; now_ms() < end; usleep(1000)) {
        fw_drive(client, &line, now_ms());
        if (fw_denied(client) == FW_NOT_SEALED) return "the gateway does not seal";
        if (fw_is_empty(client)) return "all messages are acknowledged";
    }
    return "no answer";
}

static fw_client client;
static bool has_command;

static void take_command(void *, const uint8_t *topic, size_t topic_size,
                         const uint8_t *payload, size_t payload_size) {
    printf("%.*s %.*s\n", (int)topic_size, topic, (int)payload_size, payload);
    fw_confirm_command(&client);
    has_command = true;
}

static int reset_on_command(const uint8_t random[8]) {
    fw_line line = {nullptr, read_uart, write_uart, take_command};
    fw_init(&client, "press-7", KEY, random);
    fw_set_address(&client, 7);
    fw_subscribe(&client, "dev/press-7/reset");
    fw_request_retained(&client);
    for (uint64_t end = now_ms() + 30000; now_ms() < end; usleep(1000)) {
        fw_drive(&client, &line, now_ms());
        if (!has_command) continue;
        line.command = nullptr; /* The next command has to wait for the next start. */
        if (fw_is_confirmed(&client)) return 0;
    }
    return 1;
}

int main(int argc, char **argv) {
    if (argc < 3) return 2;
    int file = open(argv[1], O_RDWR | O_CREAT, 0600);
    uint8_t random[8];
    if (ftruncate(file, FLASH_BYTES) != 0 || getrandom(random, 8, 0) != 8) return 1;
    if (strcmp(argv[2], "reset") == 0) return reset_on_command(random);

    fw_flash flash = {&file, read_flash, write_flash, erase_flash, FLASH_BYTES, WORD_BYTES, PAGE_BYTES};
    fw_flash l0 = {&file, read_flash, write_flash, erase_l0, FLASH_BYTES, WORD_BYTES, L0_PAGE_BYTES};
    if (strstr(argv[1], "stm32l0")) flash = inverted_flash(&l0);
    fw_flash coarse = flash;
    coarse.erase_size = 8192;
    if (fw_init_flash(&client, "press-7", KEY, random, &coarse) != FW_INVALID) return 1;
    if (fw_init_flash(&client, "press-7", KEY, random, &flash) != 0) return 1;
    if (fw_set_address(&client, 255) != FW_INVALID || fw_set_address(&client, 7) != 0) return 1;
    if (strcmp(argv[2], "sealed") == 0) fw_require_sealed(&client);
    int topic = fw_topic(&client, "dev/press-7/counter");
    static const char large[211];
    if (fw_publish(&client, topic, large, sizeof large, FW_DISK, now_ms()) != FW_TOO_LARGE) return 1;
    if (fw_publish(&client, topic + 1, "", 0, FW_DISK, now_ms()) != FW_INVALID) return 1;
    for (int i = 3; i < argc; i++)
        if (fw_publish(&client, topic, argv[i], strlen(argv[i]), FW_DISK, now_ms()) != 0) return 1;
    if (strcmp(argv[2], "queue") != 0) puts(send_all(&client));
    return 0;
}

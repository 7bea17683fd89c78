/* A sensor on a battery. It wakes each hour, queues a reading in flash, delivers what waits, carries
 * out commands, and sleeps without its RAM. */
#include "board.h"

enum { SLEEP_MS = 3600000, AWAKE_MS_MAX = 1000, QUIET_MS = 20 };

/* `edge-broker device add meter-1 --format c` prints a key. */
static const uint8_t KEY[16] = {7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7};

static fw_client client;

static void queue_reading(int topic) {
    char digits[10];
    size_t from = sizeof digits;
    uint32_t value = board_measure();
    do digits[--from] = (char)('0' + value % 10); while (value /= 10);
    size_t size = sizeof digits - from;
    int error = fw_publish(&client, topic, digits + from, size, FW_DISK, board_now_ms());
    board_log(error ? "dropped " : "reading ", digits + from, size);
}

/* Moves bytes. Returns 0 when the time of this wake is over. */
static int drive(uint64_t end_ms) {
    board_rest();
    fw_drive(&client, &board_line, board_now_ms());
    return board_now_ms() < end_ms;
}

static int says(const fw_message *command, const char *text) {
    size_t at = 0;
    while (at < command->payload_size && text[at] && command->payload[at] == (uint8_t)text[at]) at++;
    return at == command->payload_size && !text[at];
}

static void obey(const fw_message *command, uint64_t end_ms) {
    board_log("command ", command->payload, command->payload_size);
    if (says(command, "reset")) {
        /* The flash has the confirmation at once, so the reset is safe even without an answer. */
        fw_confirm_command(&client);
        while (!fw_is_confirmed(&client) && drive(end_ms)) {}
        board_reset();
    }
    fw_command_done(&client);
}

int main() {
    uint8_t random[8];
    board_random(random);
    if (fw_init_flash(&client, "meter-1", KEY, random, &board_flash) != 0) board_sleep(SLEEP_MS);
    /* After a cold start the clock has begun anew, and would give wrong ages to the readings in flash.
     * The flag says that all of those are gone. Until then, readings get the time of their arrival. */
    if (board_has_flag()) fw_keep_ages(&client);
    fw_wait_for_commands(&client, QUIET_MS);
    fw_subscribe(&client, "dev/meter-1/do");
    queue_reading(fw_topic(&client, "dev/meter-1/litres"));

    fw_finish(&client);
    uint64_t end_ms = board_now_ms() + AWAKE_MS_MAX;
    while (!fw_is_idle(&client) && drive(end_ms)) {
        fw_message command;
        if (fw_command(&client, &command)) obey(&command, end_ms);
    }
    if (fw_is_empty(&client)) board_set_flag();
    if (fw_is_idle(&client)) board_log("delivered", NULL, 0);
    board_sleep(SLEEP_MS);
}

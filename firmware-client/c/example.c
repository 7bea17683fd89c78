/* Sends three messages over TCP and waits until the gateway has them.
 * usage: example ADDRESS PORT NAME KEY [TOPIC]
 * KEY is what `edge-broker device add NAME --format hex` prints. */
#include <arpa/inet.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "firmware_client.h"

static uint64_t now_ms() {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
}

/* 0 stands for "nothing now"; the end of the stream is an error. */
static ptrdiff_t read_line(void *context, uint8_t *bytes, size_t size) {
    ssize_t len = recv(*(int *)context, bytes, size, MSG_DONTWAIT);
    return len > 0 ? len : len < 0 && errno == EAGAIN ? 0 : -1;
}

static ptrdiff_t write_line(void *context, const uint8_t *bytes, size_t size) {
    ssize_t len = send(*(int *)context, bytes, size, MSG_DONTWAIT | MSG_NOSIGNAL);
    return len >= 0 ? len : errno == EAGAIN ? 0 : -1;
}

static void command(void *, const uint8_t *topic, size_t topic_size,
                    const uint8_t *payload, size_t payload_size) {
    printf("command %.*s: %.*s\n", (int)topic_size, topic, (int)payload_size, payload);
}

/* Firmware has the key as an array: `--format c` prints one. */
static int parse_key(const char *digits, uint8_t key[16]) {
    for (int i = 0; i < 16; i++)
        if (sscanf(digits + 2 * i, "%2hhx", &key[i]) != 1) return -1;
    return 0;
}

int main(int argc, char **argv) {
    uint8_t key[16];
    if (argc < 5 || strlen(argv[4]) != 32 || parse_key(argv[4], key) != 0) {
        fprintf(stderr, "usage: example ADDRESS PORT NAME KEY [TOPIC]\n");
        return 2;
    }
    struct sockaddr_in gateway = {.sin_family = AF_INET};
    unsigned port = 0;
    sscanf(argv[2], "%u", &port);
    gateway.sin_port = htons((uint16_t)port);
    inet_pton(AF_INET, argv[1], &gateway.sin_addr);
    int line_fd = socket(AF_INET, SOCK_STREAM, 0);
    if (connect(line_fd, (struct sockaddr *)&gateway, sizeof gateway) != 0) {
        perror(argv[1]);
        return 1;
    }

    static fw_client client;
    uint8_t random[8];
    if (getrandom(random, sizeof random, 0) != sizeof random) return 1;
    if (fw_init(&client, argv[3], key, random) != 0) return 1;
    /* Topics that each device may use, unless `device add --allow` said otherwise. */
    static char counter[64], all[64];
    snprintf(counter, sizeof counter, "dev/%s/counter", argv[3]);
    snprintf(all, sizeof all, "dev/%s/#", argv[3]);
    int topic = fw_topic(&client, argc > 5 ? argv[5] : counter);
    fw_subscribe(&client, all);
    const char *payloads[] = {"one", "two", "three"};
    for (int i = 0; i < 3; i++)
        fw_publish(&client, topic, payloads[i], strlen(payloads[i]), FW_DISK, now_ms());

    fw_line line = {&line_fd, read_line, write_line, command};
    uint64_t end = now_ms() + 5000;
    while (!fw_is_empty(&client) && now_ms() < end) {
        if (fw_drive(&client, &line, now_ms()) != 0) return 1;
        usleep(1000);
    }
    fw_drive(&client, &line, now_ms());
    if (fw_denied(&client) == FW_UNKNOWN)
        puts("the gateway does not know this name, or has another key for it");
    else if (!fw_is_empty(&client))
        puts("no answer");
    else if (fw_refused(&client) > 0)
        printf("%u messages are refused: may the device use this topic?\n", fw_refused(&client));
    else
        puts("all messages are acknowledged");
    return !fw_is_empty(&client) || fw_refused(&client) > 0;
}

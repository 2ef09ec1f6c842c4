#include <openssl/hmac.h>
#include <openssl/sha.h>
#include <openssl/evp.h>
#include <openssl/x509.h>
#include <openssl/x509v3.h>
#include <openssl/ec.h>
#include <openssl/param_build.h>
#include <openssl/pem.h>
#include <pthread.h>

// Swift does not import nested macros.
static const int martlet_key_pair_selection = EVP_PKEY_KEYPAIR;

// Each one-shot call of OpenSSL 3 looks up its algorithm, under several locks. These functions keep
// the result. They write 32 bytes, and return 0 after a failure.

static inline int martlet_sha256(const void *message, size_t length, unsigned char *digest) {
    static EVP_MD *_Atomic algorithm;
    if (!algorithm) algorithm = EVP_MD_fetch(NULL, "SHA256", NULL);
    return EVP_Digest(message, length, digest, NULL, algorithm, NULL);
}

// A thread that finds the shared context in use makes a one-shot call, so no thread waits.
static inline int martlet_hmac(
    const unsigned char *key, int key_length, const unsigned char *message, size_t length,
    unsigned char *digest
) {
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static EVP_MAC_CTX *context;
    // Without a key, EVP_MAC_init would use the previous one.
    if (key_length == 0 || pthread_mutex_trylock(&lock) != 0)
        return HMAC(EVP_sha256(), key, key_length, message, length, digest, NULL) != NULL;
    OSSL_PARAM sha256[] = {OSSL_PARAM_utf8_string("digest", "SHA256", 6), OSSL_PARAM_END};
    const OSSL_PARAM *settings = context ? NULL : sha256;
    if (!context) {
        EVP_MAC *algorithm = EVP_MAC_fetch(NULL, "HMAC", NULL);
        if (algorithm) context = EVP_MAC_CTX_new(algorithm);
        EVP_MAC_free(algorithm);
    }
    int succeeded = context && EVP_MAC_init(context, key, key_length, settings)
        && EVP_MAC_update(context, message, length) && EVP_MAC_final(context, digest, NULL, 32);
    pthread_mutex_unlock(&lock);
    return succeeded;
}

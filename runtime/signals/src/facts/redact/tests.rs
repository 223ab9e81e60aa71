//! Redaction masks secrets and leaves code unchanged. All examples are model-written.

use super::redact;

const CODE: &str = r#"apis.mail.search(access_token=token, query=name, page_index=0, page_limit=20)
login(username=profile['email'], password=passwords['mail'])
login(user=find(name), password=chosen, token=token2)
Pass access_token=mail_access_token, page_index=i to every call.
Pass `access_token=` and `page_limit=20`.
access_token = login_result["access_token"]
token=get_token(user_id, scope="read")
password = input("Password: ") or read("other")
fn login(password: &str, token: Option<String>, secret: [u8; 32], api_key: Vec<u8>)
def login(password: SecretStr, session: AsyncSession = Depends(get_db), token: str = None)
token: str = Depends(oauth2_scheme)
password: z.string().min(8)
password: string
"some-auth": "^4.2.1", url?token=\${TOKEN}
{ password: hashed, apiKey: process.env.S3_API_KEY, credentials: 'same-origin' }
API_KEY=your-api-key TOKEN=$GH_TOKEN PASSWORD=${DB_PASSWORD} SECRET=$(cat file) PWD=%PWD%
token: ${{ secrets.GITHUB_TOKEN }}
password=<password> token={token} secret=... api_key="sk-..." passwd=*** pwd=""
headers={"Authorization": f"Bearer {token}"}
headers={"Authorization": "Bearer " + token}
Authorization: Bearer YOUR_TOKEN
GET /items?access_token={token}&page=2&limit=50
WHERE token = $1 AND password = :password OR secret = ?
use auth::Session; Token::new(kind)
Hash the password (Argon2id); the token is base64-encoded, and auth OAuth2.
To get the password: call show_passwords() first.
postgres://app:${DB_PASSWORD}@db.example.com/app
git clone git@example.com:team/repo.git; icon@2x.png
GET /users/:id, /api/users/search, src/pages/home/index.tsx, /home/$USER/bin
items[::2], items[1::2], Face::add, package==4.10.0.84, version 108.0.5359.71
npm_package_version, hf_hub_download, key-value-store, convertBase64ToUint8ArrayBuffer
model-3-5-20241022, Family-3-8B-Instruct-Q4_K_M, src/Components/V2/UserProfileCard
3.14159265358, 2147483647, 1000000000, 2024-05-01 12:30:00, 2022 2023 2024 2025, 200 201 204 404
I moved 1500.00 to my account 2024-05-01 with the card ending in 4242."#;

/// What must be masked is between `«` and `»`.
const SECRETS: &str = r#"search(access_token="«a8f3k2»", query=name, page_index=0)
search(access_token=«a8f3k2m9», query=name)
login(password='«correct horse battery»', remember=True)
connect("host=db password=«swordfish» port=5432")
{"password":"«sword\"fish»","user":"app"}
{\"clientSecret\": \"«swordfish»\"}
password: str = "«swordfish»"
config["api_key"] = "«swordfish»"
password=«swordfish» (or password=«correct_horse»)
password: «swordfish»
password: «Password1» or password=«password123»
PGPASSWORD=«my_secret_pass» psql --password=«swordfish» --token «a8f3k2m9»
My password is «p@ssword», or the password is «Tr0ub4dor&3».
password=«$2b$12$abcdefgh» password=«k9(Lm2#x» password=«Summer.2024»
GET /items?access_token=«abcdef»&page=2
Server=db;Password=«swordfish»;Timeout=30
curl -H "X-Api-Key: «a8f3k2m9»" -H "Authorization: Basic «dXNlcjpwYXNz»"
Cookie: «sid=a8f3k2m9»; Path=/
use «eyJhbGciOiJub25lIn0.eyJzdWIiOiJhIn0.c2ln».
VALUE=«q7Zr/K2mXv9B/pL4tWc8HdN3sYf6GjR1aUe5Qk0x»
https://example.com/hooks/«q7ZrK2mXv9BpL4tWc8HdN3sY»/send
密钥是«ghp_abcdefghijkl»。"#;

const NUMBERS: &str = "Card «4111 1111 1111 1111» 12/27, «4111-1111-1111-1112» or «3782 822463 10005».
card:«4111111111111111», CVV «123», PIN is «4821»
卡号«4111111111111111»。
Card «4111\u{a0}1111\u{a0}1111\u{a0}1111» was declined.
Pay «DE89 3704 0044 0532 0130 00» from «GB82WEST12345698765432» or «gb82 west 1234 5698 7654 32» today.
Account number «31926819», sort code «60-16-13», {\"account_no\": \"«7654321»\"}
Call «+44 20 7946 0958» or «(202) 555-0143».";

fn assert_masked(cases: &str, mask: &str) {
    let mut wrong = Vec::new();
    for case in cases.lines() {
        let kept: Vec<&str> = case.split(['«', '»']).step_by(2).collect();
        let masked = redact(&case.replace(['«', '»'], ""));
        if masked != kept.join(mask) {
            wrong.push(masked);
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn code_is_unchanged() {
    assert_masked(CODE, "");
    assert_eq!(redact(CODE), CODE);
}

#[test]
fn only_the_secret_is_masked() {
    assert_masked(SECRETS, "[secret]");
}

#[test]
fn card_account_and_telephone_numbers_are_masked() {
    assert_masked(NUMBERS, "[number]");
}

#[test]
fn random_keys_are_masked() {
    let mut random = fastrand::Rng::with_seed(1);
    for context in ["KEY", "call(token=KEY, page=1)", "password: KEY and more"] {
        let keys = (0..1000).map(|_| (0..32).map(|_| random.alphanumeric()).collect::<String>());
        let missed = keys
            .filter(|key| redact(&context.replace("KEY", key)).contains(key))
            .count();
        assert!(missed <= 10, "{context}: {missed} of 1000");
    }
}
